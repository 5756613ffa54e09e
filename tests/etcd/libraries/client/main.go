// A client with etcd's own library; see tests/clients/build.sh.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func oneRound(client *clientv3.Client, value string) string {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	put, err := client.Put(ctx, "k", value)
	if err != nil {
		return err.Error()
	}
	read, err := client.Get(ctx, "k")
	if err != nil {
		return err.Error()
	}
	watched := <-client.Watch(ctx, "k", clientv3.WithRev(put.Header.Revision))
	if len(watched.Events) == 0 {
		return fmt.Sprint("no event: ", watched.Err())
	}
	return fmt.Sprintf("%s %s", read.Kvs[0].Value, watched.Events[0].Kv.Value)
}

func main() {
	client, err := clientv3.NewFromURLs(strings.Split(os.Args[1], ","))
	if err != nil {
		log.Fatal(err)
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		fmt.Println(oneRound(client, lines.Text()))
	}
}
