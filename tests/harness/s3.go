package harness

import (
	"crypto/hmac"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// S3Place is a place for backups that every S3 has.
const S3Place = "s3://backups/cells"

// S3 is a real S3 server.
type S3 struct {
	URL    string
	server *Server
}

// StartS3 starts an S3 server, which is killed at the end of the test. It has TLS if `certificate`
// is not empty. That is the path of a certificate and its key, without ".crt" and ".key".
func StartS3(t testing.TB, certificate string) *S3 {
	t.Helper()
	return StartS3In(t, t.TempDir(), certificate)
}

// StartS3In is StartS3 for a server whose buckets are directories in one that outlasts the test.
func StartS3In(t testing.TB, buckets, certificate string) *S3 {
	t.Helper()
	address := FreeAddress(t)
	Must(t, os.MkdirAll(filepath.Join(buckets, "backups"), 0o700))
	s := &S3{URL: "http://" + address}
	args := []string{"--access", "tenure", "--secret", "secret", "--port", address, "--quiet"}
	if certificate != "" {
		s.URL, args = "https://"+address, append(args, "--cert", certificate+".crt", "--key", certificate+".key")
	}
	s.server = Prepare(t, Tool(t, "versitygw"), append(args, "posix", "--versioning-dir", t.TempDir(), buckets)...)
	s.Start()
	return s
}

// Kill ends the server. Its objects stay.
func (s *S3) Kill() { s.server.Kill() }

// Pause makes the server answer nothing, while it still takes connections.
func (s *S3) Pause() { s.server.Pause() }

// Resume lets a paused server go on.
func (s *S3) Resume() { s.server.Resume() }

// Start runs the server and returns when it listens.
func (s *S3) Start() {
	s.server.t.Helper()
	s.server.Launch()
	_, address, _ := strings.Cut(s.URL, "://")
	Await(s.server.t, "the S3 server", func() bool {
		connection, err := net.Dial("tcp", address)
		return err == nil && connection.Close() == nil
	})
}

// Variables returns those with which a process reaches the server.
func (s *S3) Variables() []string {
	return []string{
		"AWS_ACCESS_KEY_ID=tenure", "AWS_SECRET_ACCESS_KEY=secret", "AWS_REGION=us-east-1",
		"AWS_ENDPOINT=" + s.URL, "AWS_ALLOW_HTTP=true",
	}
}

// Put sends a signed request to a server without TLS, which must accept it. A query and the headers
// are written as Signature Version 4 has them: "?name=" and "name:value".
func (s *S3) Put(path, body string, headers ...string) {
	t := s.server.t
	t.Helper()
	request, err := http.NewRequestWithContext(Context(t), http.MethodPut, s.URL+path, strings.NewReader(body))
	Must(t, err)
	hash := func(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }
	now, sum := time.Now().UTC().Format("20060102T150405Z"), md5.Sum([]byte(body))
	headers = append(headers, "content-md5:"+base64.StdEncoding.EncodeToString(sum[:]), "host:"+request.Host,
		"x-amz-content-sha256:"+hash(body), "x-amz-date:"+now)
	slices.Sort(headers)
	var names []string
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ":")
		names = append(names, name)
		request.Header.Set(name, value)
	}
	signed, scope := strings.Join(names, ";"), now[:8]+"/us-east-1/s3/aws4_request"
	canonical := strings.Join([]string{"PUT", request.URL.Path, request.URL.RawQuery, strings.Join(headers, "\n"), "", signed, hash(body)}, "\n")
	signature := []byte("AWS4secret")
	for _, text := range append(strings.Split(scope, "/"), "AWS4-HMAC-SHA256\n"+now+"\n"+scope+"\n"+hash(canonical)) {
		mac := hmac.New(sha256.New, signature)
		mac.Write([]byte(text))
		signature = mac.Sum(nil)
	}
	request.Header.Set("Authorization", fmt.Sprintf("AWS4-HMAC-SHA256 Credential=tenure/%s, SignedHeaders=%s, Signature=%x", scope, signed, signature))
	response, err := http.DefaultClient.Do(request)
	Must(t, err)
	defer response.Body.Close()
	if said, _ := io.ReadAll(response.Body); response.StatusCode != http.StatusOK {
		t.Fatalf("PUT %s: %s: %s", path, response.Status, said)
	}
}
