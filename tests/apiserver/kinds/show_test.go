package kinds

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand"
	"os/exec"
	"reflect"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"k8s.io/apimachinery/pkg/api/apitesting/fuzzer"
	metafuzzer "k8s.io/apimachinery/pkg/apis/meta/fuzzer"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/apimachinery/pkg/util/yaml"
	"k8s.io/client-go/kubernetes/scheme"

	"tenure.dev/tests/harness"
)

// TestShowOfEveryKind stores each built-in kind with random fields, as a kube-apiserver encodes it.
// The YAML of tenurectl must have what Kubernetes decodes from the same bytes.
func TestShowOfEveryKind(t *testing.T) {
	server, codec := harness.StartTenured(t, nil), protobuf.NewSerializer(scheme.Scheme, scheme.Scheme)
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{server.Endpoint()}, Logger: zap.NewNop()})
	harness.Must(t, err)
	defer client.Close()
	for kind, of := range stored() {
		for seed := range harness.ByTier[int64](2, 10) {
			object := reflect.New(of).Interface().(runtime.Object)
			// The first is empty.
			if seed > 0 {
				fuzzer.FuzzerFor(metafuzzer.Funcs, rand.NewSource(seed), scheme.Codecs).NilChance(0.2).NumElements(0, 2).MaxDepth(14).Fill(object)
			}
			object.GetObjectKind().SetGroupVersionKind(kind)
			var encoded bytes.Buffer
			harness.Must(t, codec.Encode(object, &encoded))
			key := fmt.Sprintf("/%s/%d", kind, seed)
			_, err := client.Put(t.Context(), key, encoded.String())
			harness.Must(t, err)
			shown := harness.Output(t, exec.Command(harness.Built(t, "tenurectl"), "--endpoint", "unix:"+server.DataDir+"/admin.sock",
				"tenant", "show", "default", key, "--show-secrets", "--show-managed-fields"))

			decoded, _, err := codec.Decode(encoded.Bytes(), nil, nil)
			harness.Must(t, err)
			want, err := json.Marshal(decoded)
			harness.Must(t, err)
			got, err := yaml.ToJSON([]byte(shown))
			harness.Must(t, err)
			if got, want := sorted(t, got), sorted(t, want); got != want {
				at := 0
				for got[at] == want[at] {
					at++
				}
				t.Errorf("%s: after %s\ngot  %.100s\nwant %.100s", key, got[max(0, at-100):at], got[at:], want[at:])
			}
		}
	}
}

// sorted returns the same JSON with its fields in order.
func sorted(t *testing.T, text []byte) string {
	var value any
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	harness.Must(t, decoder.Decode(&value))
	text, err := json.Marshal(value)
	harness.Must(t, err)
	return string(text)
}
