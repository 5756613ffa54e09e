// Command embedded measures etcd's package embed through its in-process client, as
// tenure/benches/embedded.rs measures the crate. Both print the same rows.
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3client"
)

const (
	keys  = 10_000
	phase = 2 * time.Second
)

var ctx = context.Background()

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

func key(number int) string { return fmt.Sprintf("/keys/%05d", number%keys) }

func main() {
	fmt.Printf("first put of a temporary store, ms\t%d\n", startTime().Milliseconds())
	measure("256 B", 256)
	measure("8 KB", 8_000)
	fmt.Printf("peak memory, MiB\t%.0f\n", memoryMiB("VmHWM:"))
}

func measure(size string, valueBytes int) {
	client, stop := start()
	defer stop()
	random := make([]byte, valueBytes)
	must(rand.Read(random))
	value := string(random)
	put := func(key string) { must(client.Put(ctx, key, value)) }
	get := func(key string) {
		if must(client.Get(ctx, key)).Count != 1 {
			log.Fatalf("%s is missing", key)
		}
	}
	for first := 0; first < keys; first += 100 {
		together(100, func(caller int) { put(key(first + caller)) })
	}
	for _, callers := range []int{1, 100} {
		fmt.Printf("%s gets, %d at a time\t%.0f\n", size, callers, rate(callers, get))
	}
	for _, callers := range []int{1, 100} {
		fmt.Printf("%s puts, %d at a time\t%.0f\n", size, callers, rate(callers, put))
	}
	fmt.Printf("%s put until its event, µs\t%d\n", size, eventDelay(client, value).Microseconds())
}

// start runs an etcd with its default settings in a new directory.
func start() (client *clientv3.Client, stop func()) {
	config := embed.NewConfig()
	config.Dir, config.LogLevel = must(os.MkdirTemp("", "etcd-")), "fatal"
	config.ListenClientUrls = nil
	config.ListenPeerUrls = []url.URL{{Scheme: "http", Host: "127.0.0.1:0"}}
	etcd := must(embed.StartEtcd(config))
	<-etcd.Server.ReadyNotify()
	client = v3client.New(etcd.Server)
	return client, func() {
		_ = client.Close()
		etcd.Close()
		_ = os.RemoveAll(config.Dir)
	}
}

func together(callers int, work func(caller int)) {
	var all sync.WaitGroup
	for caller := range callers {
		all.Go(func() { work(caller) })
	}
	all.Wait()
}

func rate(callers int, call func(key string)) float64 {
	var total atomic.Int64
	began := time.Now()
	together(callers, func(caller int) {
		calls := 0
		for ; time.Since(began) < phase; calls++ {
			call(key(caller*100 + calls*7_919))
		}
		total.Add(int64(calls))
	})
	return float64(total.Load()) / time.Since(began).Seconds()
}

func eventDelay(client *clientv3.Client, value string) time.Duration {
	events := client.Watch(ctx, "watched")
	return median(1_000, func() time.Duration {
		var put sync.WaitGroup
		defer put.Wait()
		began := time.Now()
		put.Go(func() { must(client.Put(ctx, "watched", value)) })
		<-events
		return time.Since(began)
	})
}

func startTime() time.Duration {
	return median(9, func() time.Duration {
		began := time.Now()
		client, stop := start()
		defer stop()
		must(client.Put(ctx, "first", strings.Repeat("\x07", 256)))
		return time.Since(began)
	})
}

func median(count int, measure func() time.Duration) time.Duration {
	all := make([]time.Duration, count)
	for at := range all {
		all[at] = measure()
	}
	slices.Sort(all)
	return all[count/2]
}

func memoryMiB(field string) float64 {
	words := strings.Fields(string(must(os.ReadFile("/proc/self/status"))))
	return must(strconv.ParseFloat(words[slices.Index(words, field)+1], 64)) / 1024
}
