// Command quiet is the quiet tenant beside the floods of `make bench`. It makes 200 guarded updates
// of 2 KB a second with etcd's own client, and prints their latency as JSON.
//
// Each object has one update a second. In the first second the objects are created, which is not
// measured. An update that fails counts as one that took the longest time allowed.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	objects    = 200
	valueBytes = 2000
	patience   = 30 * time.Second
)

// tally has the updates of all objects.
type tally struct {
	sync.Mutex
	times    []time.Duration
	failures []error
}

func (t *tally) add(took time.Duration, err error) {
	t.Lock()
	defer t.Unlock()
	if err != nil {
		took = patience
		t.failures = append(t.failures, err)
	}
	t.times = append(t.times, took)
}

func (t *tally) figures() map[string]any {
	slices.Sort(t.times)
	millis := func(percent int) float64 { return t.times[len(t.times)*percent/100].Seconds() * 1e3 }

	firstError := ""
	if len(t.failures) > 0 {
		firstError = t.failures[0].Error()
	}
	return map[string]any{"p50_ms": millis(50), "p99_ms": millis(99), "errors": len(t.failures), "first_error": firstError}
}

type object struct {
	client   *clientv3.Client
	key      string
	revision int64
}

// write creates or updates the object, as a kube-apiserver does.
func (o *object) write() error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()

	line := fmt.Sprintf("%s follows revision %d\n", o.key, o.revision)
	value := strings.Repeat(line, valueBytes/len(line)+1)[:valueBytes]
	unchanged := clientv3.Compare(clientv3.ModRevision(o.key), "=", o.revision)
	response, err := o.client.Txn(ctx).If(unchanged).Then(clientv3.OpPut(o.key, value)).Else(clientv3.OpGet(o.key)).Commit()
	if err != nil {
		return err
	}

	if !response.Succeeded {
		for _, found := range response.Responses[0].GetResponseRange().Kvs {
			o.revision = found.ModRevision
		}
		return errors.New("the object has another revision")
	}
	o.revision = response.Header.Revision
	return nil
}

// keepWriting creates the object at first, and then updates it once a second until end.
func (o *object) keepWriting(first, end time.Time, seen *tally) {
	time.Sleep(time.Until(first))
	if err := o.write(); err != nil {
		seen.add(0, err)
	}

	for due := first.Add(time.Second); !due.After(end); due = due.Add(time.Second) {
		// The wait for the update before counts. A timer that fires late does not.
		behind := max(time.Since(due), 0)
		time.Sleep(time.Until(due))

		sent := time.Now()
		err := o.write()
		seen.add(behind+time.Since(sent), err)
	}
}

func main() {
	endpoint := flag.String("endpoint", "", "host:port of a tenant that has no keys below /quiet/")
	duration := flag.Duration("duration", 10*time.Second, "time of the measurement")
	flag.Parse()
	if *endpoint == "" || *duration < 0 {
		log.Fatal("usage: quiet -endpoint HOST:PORT [-duration 10s]")
	}

	client, err := clientv3.New(clientv3.Config{Endpoints: []string{*endpoint}, Logger: zap.NewNop()})
	if err != nil {
		log.Fatal(err)
	}

	var seen tally
	var writers sync.WaitGroup
	start := time.Now()
	end := start.Add(time.Second + *duration)
	for number := range objects {
		o := object{client: client, key: fmt.Sprint("/quiet/", number)}
		first := start.Add(time.Duration(number) * time.Second / objects)
		writers.Go(func() { o.keepWriting(first, end, &seen) })
	}
	writers.Wait()

	if err := json.NewEncoder(os.Stdout).Encode(seen.figures()); err != nil {
		log.Fatal(err)
	}
}
