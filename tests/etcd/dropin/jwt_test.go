package dropin

import (
	"context"
	"crypto"
	"crypto/elliptic"
	"crypto/x509"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"tenure.dev/tests/harness"
)

func withToken(t *testing.T, token string) context.Context {
	return metadata.AppendToOutgoingContext(harness.Context(t), "token", token)
}

// refusal returns what a write and a read with this token get, or "" if both are served.
func refusal(t *testing.T, client *clientv3.Client, token string) string {
	t.Helper()
	// This connection repeats nothing by itself.
	connection := dial(t, client.Endpoints()[0])
	_, written := pb.NewKVClient(connection).Put(withToken(t, token), &pb.PutRequest{Key: []byte("k")})
	_, read := pb.NewKVClient(connection).Range(withToken(t, token), &pb.RangeRequest{Key: []byte("k")})
	harness.Equal(t, "a read and a write", fmt.Sprint(read), fmt.Sprint(written))
	return strings.TrimPrefix(status.Convert(written).Message(), "etcdserver: ")
}

// tokenOf signs a token of root at the revision that enableUsers leaves, with these changes.
func tokenOf(method string, key any, changes jwt.MapClaims) string {
	claims := jwt.MapClaims{"username": "root", "revision": 3}
	maps.Copy(claims, changes)
	return must(jwt.NewWithClaims(jwt.GetSigningMethod(method), claims).SignedString(key))
}

const invalidToken = "invalid auth token"

func TestJWTOfEveryMethod(t *testing.T) {
	ofRSA, secret := rsaKey(2048), []byte("secret\n")
	keys := map[string]any{"ES256": p256(), "ES384": ecKey(elliptic.P384()), "ES512": ecKey(elliptic.P521()), "EdDSA": edKey()}
	for _, bits := range []string{"256", "384", "512"} {
		keys["RS"+bits], keys["PS"+bits], keys["HS"+bits] = ofRSA, ofRSA, secret
	}
	onBoth(t, func(t *testing.T, program string) {
		for method, key := range keys {
			saved, public := secret, key
			if pair, isPair := key.(crypto.Signer); isPair {
				saved, public = keyPEM(pair), pair.Public()
			}
			s := start(t, program, "http", "--auth-token=jwt,ttl=3h,other=1,sign-method="+method+",priv-key="+file(t, saved))
			client := connect(t, s.url, nil)
			enableUsers(t, client)
			token := must(client.Authenticate(harness.Context(t), "root", "secret")).Token
			parsed := must(jwt.Parse(token, func(*jwt.Token) (any, error) { return public, nil }))
			harness.Equal(t, "its life", time.Until(must(parsed.Claims.GetExpirationTime()).Time).Round(time.Hour), 3*time.Hour)
			s.Restart()
			harness.Equal(t, method+" after a restart", refusal(t, client, token), "")
			own := tokenOf(method, key, nil)
			harness.Equal(t, method+" of a client", refusal(t, client, own), "")
			forged := own[:strings.LastIndex(own, ".")] + token[strings.LastIndex(token, "."):]
			harness.Equal(t, method+" with another's signature", refusal(t, client, forged), invalidToken)
			s.Kill()
		}
	})
}

func TestJWTThatClientsSign(t *testing.T) {
	key, now := rsaKey(2048), time.Now().Unix()
	public := pemOf("PUBLIC KEY", must(x509.MarshalPKIXPublicKey(key.Public())))
	onBoth(t, func(t *testing.T, program string) {
		client := connect(t, start(t, program, "http", "--auth-token=jwt,sign-method=RS256,pub-key="+file(t, public)).url, nil)
		enableUsers(t, client)
		_, err := client.Authenticate(harness.Context(t), "root", "secret")
		has(t, fmt.Sprint(err), "verify-only key")
		for want, all := range map[string][]jwt.MapClaims{
			"":                              {{"revision": 3}, {"exp": now + 3600, "nbf": now - 60}},
			"revision of auth store is old": {{"revision": 2}},
			"user name is empty":            {{"revision": 0}},
			"permission denied":             {{"username": "nobody"}},
			invalidToken:                    {{"exp": now - 1}, {"exp": "never"}, {"nbf": now + 3600}, {"username": nil}, {"revision": "3"}},
		} {
			for _, claims := range all {
				harness.Equal(t, fmt.Sprint(claims), refusal(t, client, tokenOf("RS256", key, claims)), want)
			}
		}
		for method, other := range map[string]any{"none": jwt.UnsafeAllowNoneSignatureType, "HS256": public, "RS512": key} {
			harness.Equal(t, method, refusal(t, client, tokenOf(method, other, nil)), invalidToken)
		}
	})
}

func TestIsolationOfJWT(t *testing.T) {
	secret, own := []byte("secret"), "http://"+harness.FreeAddress(t)
	s := start(t, tenured(t), "http", "--auth-token=jwt,sign-method=HS256,priv-key="+file(t, secret), "--tenant-listen=acme="+own)
	operator, acme := connect(t, s.url, nil), connect(t, own, nil)
	enableUsers(t, operator)
	enableUsers(t, acme)
	issued := must(acme.Authenticate(harness.Context(t), "root", "secret")).Token
	for _, token := range []string{issued, tokenOf("HS256", secret, jwt.MapClaims{"tenant": "acme"})} {
		harness.Equal(t, "at its tenant", refusal(t, acme, token), "")
		harness.Equal(t, "at another", refusal(t, operator, token), invalidToken)
	}
	harness.Equal(t, "without a tenant", refusal(t, acme, tokenOf("HS256", secret, nil)), invalidToken)
	s.ctl(0, "tenant", "delete", "acme", "--yes")
	s.ctl(0, "tenant", "create", "acme")
	enableUsers(t, connect(t, own, nil))
	harness.Equal(t, "at a later tenant of that name", refusal(t, acme, issued), invalidToken)
}
