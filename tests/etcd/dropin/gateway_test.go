package dropin

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

const watchOfK = `{"create_request":{"key":"aw=="}}`

// sizes of values: around the sizes of buffers, and several small ones in a row.
var sizes = []int{1, 1, 1, 900, 3_000, 40_000, 1, 1_000_000, 1}

// receivesEvents writes values of all sizes. Each message of the watch must be JSON by itself.
func receivesEvents(t *testing.T, ctx context.Context, client *clientv3.Client, next func() []byte) {
	has(t, string(next()), `"created"`)
	for _, size := range sizes {
		must(client.Put(ctx, "k", strings.Repeat("v", size)))
	}
	var got []int
	for len(got) < len(sizes) {
		var message struct {
			Result struct {
				Events []struct{ KV struct{ Value []byte } }
			}
		}
		harness.Must(t, json.Unmarshal(next(), &message))
		for _, event := range message.Result.Events {
			got = append(got, len(event.KV.Value))
		}
	}
	harness.Equal(t, "sizes", fmt.Sprint(got), fmt.Sprint(sizes))
}

func TestEachMessageIsOneChunk(t *testing.T) {
	onBoth(t, func(t *testing.T, program string) {
		s := start(t, program, "http")
		socket := must(net.Dial("tcp", strings.TrimPrefix(s.url, "http://")))
		defer socket.Close()
		harness.Must(t, must(http.NewRequest("POST", s.url+"/v3/watch", strings.NewReader(watchOfK))).Write(socket))
		raw := bufio.NewReader(socket)
		must(http.ReadResponse(raw, nil))
		receivesEvents(t, harness.Context(t), connect(t, s.url, nil), func() (chunk []byte) {
			// etcd sends the line break after a long message by itself.
			for len(bytes.TrimSpace(chunk)) == 0 {
				chunk = make([]byte, must(strconv.ParseInt(strings.TrimSpace(must(raw.ReadString('\n'))), 16, 32))+2)
				must(io.ReadFull(raw, chunk))
			}
			return chunk
		})
	})
}

func TestUncleanPaths(t *testing.T) {
	onBoth(t, func(t *testing.T, program string) {
		s := start(t, program, "http")
		for path, want := range map[string]string{
			"//v3/kv/range": "/v3/kv/range", "/v3//kv/./range?a=b": "/v3/kv/range?a=b", "//version": "/version",
			"/a/../../health": "/health", "/v3/kv//": "/v3/kv/", "//": "/",
		} {
			response := must(http.DefaultTransport.RoundTrip(must(http.NewRequest("POST", s.url+path, nil))))
			harness.Equal(t, path, fmt.Sprint(response.StatusCode, " ", response.Header.Get("Location")), "307 "+want)
		}
		harness.Equal(t, "a put", must(http.Post(s.url+"//v3/kv/put", "", strings.NewReader(`{"key":"aw=="}`))).StatusCode, 200)
	})
}

// call opens a WebSocket and sends one message. It returns what reads the next message, or the
// error in its place.
func call(t *testing.T, address, request string, header http.Header) (*websocket.Conn, func() []byte) {
	dialer := websocket.Dialer{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	socket, _, err := dialer.Dial("ws"+strings.TrimPrefix(address, "http"), header)
	harness.Must(t, err)
	t.Cleanup(func() { _ = socket.Close() })
	harness.Must(t, socket.SetReadDeadline(time.Now().Add(harness.Hang)))
	// A server may end the connection before it has read all.
	_ = socket.WriteMessage(websocket.TextMessage, []byte(request))
	return socket, func() []byte {
		_, message, err := socket.ReadMessage()
		if err != nil && !os.IsTimeout(err) {
			return []byte("ended: " + err.Error())
		}
		return message
	}
}

func TestWebSockets(t *testing.T) {
	onBoth(t, func(t *testing.T, program string) {
		s := start(t, program, "https", "--auto-tls")
		client := connect(t, s.url, &tls.Config{InsecureSkipVerify: true})
		enableUsers(t, client)
		token := must(client.Authenticate(harness.Context(t), "root", "secret")).Token
		socket, next := call(t, s.url+"/v3/watch", watchOfK, http.Header{"Sec-WebSocket-Protocol": {"Bearer, " + token}})
		harness.Equal(t, "subprotocol", socket.Subprotocol(), "Bearer")
		receivesEvents(t, withToken(t, token), client, next)
		harness.Must(t, socket.WriteMessage(websocket.TextMessage, []byte(`{"cancel_request":{}}`)))
		has(t, string(next()), `"canceled"`)
		_, next = call(t, s.url+"/v3/kv/none", "", nil)
		has(t, string(next()), "Not Found")
	})
}

func TestIsolationOfWebSockets(t *testing.T) {
	acme := "http://" + harness.FreeAddress(t)
	s := start(t, tenured(t), "http", "--tenant-listen=acme="+acme, "--cors=https://ours.example")
	_, next := call(t, acme+"/v3/kv/put", `{"key":"aw=="}`, http.Header{"Origin": {"https://ours.example"}})
	has(t, string(next()), `"revision":"2"`)
	has(t, string(next()), "ended")
	harness.Equal(t, "keys of default", must(connect(t, s.url, nil).Get(harness.Context(t), "k")).Count, 0)
	_, refused, _ := websocket.DefaultDialer.Dial("ws"+acme[4:]+"/v3/watch", http.Header{"Origin": {"https://other.example"}})
	harness.Equal(t, "a page of another site", refused.StatusCode, http.StatusForbidden)
	_, next = call(t, acme+"/v3/watch", strings.Repeat(" ", 20<<20), nil)
	has(t, string(next()), "ended")

	socket, next := call(t, acme+"/v3/watch", watchOfK, nil)
	next()
	_ = socket.Close()
	harness.Await(t, "the end of the watch", func() bool { return strings.Contains(page(acme+"/metrics", nil), "mvcc_watcher_total 0") })
	_, next = call(t, acme+"/v3/watch", watchOfK, nil)
	next()
	s.ctl(0, "tenant", "suspend", "acme")
	has(t, string(next()), "ended")
}

func TestHTTP2OnThePortForHTTP(t *testing.T) {
	onBoth(t, func(t *testing.T, program string) {
		address := "https://" + harness.FreeAddress(t)
		start(t, program, "https", "--auto-tls", "--listen-client-http-urls", address)
		client := http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: true}}
		response, err := client.Post(address+"/v3/kv/put", "", strings.NewReader(`{"key":"aw=="}`))
		harness.Must(t, err)
		harness.Equal(t, "response", response.Proto+" "+response.Status, "HTTP/2.0 200 OK")
	})
}
