package main

import (
	"cmp"
	"log"
	"maps"
	"math"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

// profile is the output. benches/src/fleet/profile.rs explains its fields.
type profile struct {
	Origin      string               `json:"origin"`
	Connections int                  `json:"connections"`
	Resources   map[string]*resource `json:"resources"`
	Phases      []*phase             `json:"phases"`
}

type resource struct {
	Keys       int `json:"keys,omitempty"`
	KeyBytes   int `json:"key_bytes,omitempty"`
	ValueBytes int `json:"value_bytes,omitempty"`
	Watches    int `json:"watches,omitempty"`
}

type phase struct {
	Name     string      `json:"name"`
	Seconds  float64     `json:"seconds"`
	Requests []*requests `json:"requests"`
	began    time.Time
}

// kind is what requests have in common that are counted together.
type kind struct {
	Shape    string `json:"shape"`
	Resource string `json:"resource,omitempty"`
	Limit    int64  `json:"limit,omitempty"`
	Leased   bool   `json:"leased,omitempty"`
}

type requests struct {
	kind
	Count      int `json:"count"`
	ValueBytes int `json:"value_bytes,omitempty"`
}

// call is one gRPC call. A watch stream has the resources of its watches.
type call struct {
	method, connection string
	watched            []string
}

// recording holds sums of bytes until finish makes means of them.
type recording struct {
	mutex       sync.Mutex
	phases      []*phase
	streams     map[*call]bool
	connections map[string]bool
}

func newRecording() *recording {
	return &recording{streams: map[*call]bool{}, connections: map[string]bool{}}
}

// resourceOf returns the resource of a key or a prefix: "pods" for /registry/pods/default/web.
func resourceOf(key []byte) string {
	name, rest, _ := strings.Cut(strings.TrimPrefix(string(key), "/registry/"), "/")
	if name == "services" || strings.Contains(name, ".") {
		second, _, _ := strings.Cut(rest, "/")
		return path.Join(name, second)
	}
	return name
}

// classify returns the kind of a request and the bytes of the value that it writes.
func classify(c *call, message []byte) (kind, int) {
	switch path.Base(c.method) {
	case "Range", "RangeStream":
		var request pb.RangeRequest
		must(proto.Unmarshal(message, &request))
		read := kind{Shape: "list", Resource: resourceOf(request.Key), Limit: request.Limit}
		switch {
		case len(request.RangeEnd) == 0:
			read.Shape, read.Limit = "get", 0
		case request.CountOnly:
			read.Shape = "count"
		case request.KeysOnly:
			read.Shape = "keys"
		}
		return read, 0
	case "Txn":
		var request pb.TxnRequest
		must(proto.Unmarshal(message, &request))
		if len(request.Compare) != 1 || len(request.Success) != 1 {
			break
		}
		compare, put := request.Compare[0], request.Success[0].GetRequestPut()
		write := kind{Shape: "update", Resource: resourceOf(compare.Key), Leased: put.GetLease() != 0}
		if put == nil {
			write.Shape = "delete"
		} else if compare.Target == pb.Compare_MOD && compare.GetModRevision() == 0 {
			write.Shape = "create"
		}
		return write, len(put.GetValue())
	case "Watch":
		var request pb.WatchRequest
		must(proto.Unmarshal(message, &request))
		if create := request.GetCreateRequest(); create != nil {
			c.watched = append(c.watched, resourceOf(create.Key))
			return kind{Shape: "watch", Resource: resourceOf(create.Key)}, 0
		}
		if request.GetProgressRequest() != nil && len(c.watched) > 0 {
			return kind{Shape: "progress", Resource: c.watched[0]}, 0
		}
		return kind{Shape: "cancel"}, 0
	case "LeaseGrant":
		return kind{Shape: "grant"}, 0
	case "Compact":
		return kind{Shape: "compact"}, 0
	case "Status":
		return kind{Shape: "status"}, 0
	}
	log.Fatalf("a request to %s has no shape in a profile: add one", c.method)
	return kind{}, 0
}

// see counts a request. Before the first phase only its watches count.
func (r *recording) see(c *call, message []byte) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	of, valueBytes := classify(c, message)
	if len(c.watched) > 0 {
		r.streams[c] = true
	}
	if len(r.phases) == 0 {
		return
	}
	// etcd's client opens a connection for each status, and closes it at once.
	if of.Shape != "status" {
		r.connections[c.connection] = true
	}
	now := r.phases[len(r.phases)-1]
	at := slices.IndexFunc(now.Requests, func(known *requests) bool { return known.kind == of })
	if at < 0 {
		at, now.Requests = len(now.Requests), append(now.Requests, &requests{kind: of})
	}
	now.Requests[at].Count++
	now.Requests[at].ValueBytes += valueBytes
}

func (r *recording) end(c *call) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	delete(r.streams, c)
}

func (r *recording) begin(name string) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.phases = append(r.phases, &phase{Name: name, began: time.Now()})
}

// finish ends the recording. stored: all keys of the tenant.
func (r *recording) finish(origin string, stored []*mvccpb.KeyValue) profile {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	phases, resources := r.phases, map[string]*resource{}
	r.phases = nil
	of := func(name string) *resource {
		resources[name] = cmp.Or(resources[name], &resource{})
		return resources[name]
	}
	for _, kv := range stored {
		sums := of(resourceOf(kv.Key))
		sums.Keys++
		sums.KeyBytes += len(kv.Key)
		sums.ValueBytes += len(kv.Value)
	}
	for sums := range maps.Values(resources) {
		sums.KeyBytes /= sums.Keys
		sums.ValueBytes /= sums.Keys
	}
	for stream := range r.streams {
		r.connections[stream.connection] = true
		for _, name := range stream.watched {
			of(name).Watches++
		}
	}
	ended := time.Now()
	for _, p := range slices.Backward(phases) {
		p.Seconds, ended = math.Round(ended.Sub(p.began).Seconds()), p.began
		for _, sums := range p.Requests {
			sums.ValueBytes /= sums.Count
		}
		slices.SortFunc(p.Requests, func(a, b *requests) int {
			return cmp.Or(b.Count-a.Count, cmp.Compare(a.Shape, b.Shape), cmp.Compare(a.Resource, b.Resource))
		})
	}
	return profile{Origin: origin, Connections: len(r.connections), Resources: resources, Phases: phases}
}
