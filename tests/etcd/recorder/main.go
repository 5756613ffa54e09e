// Command recorder stands between a kube-apiserver and its etcd, and counts what passes.
//
// Each line of standard input begins a phase of that name. At the end of the input the command
// prints the profile that `tenure-bench` replays. benches/profiles/record.sh runs it.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"io"
	"log"
	"math"
	"net"
	"os"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

// rawCodec leaves messages as they are.
type rawCodec struct{}

func (rawCodec) Name() string                        { return "proto" }
func (rawCodec) Marshal(message any) ([]byte, error) { return *message.(*[]byte), nil }
func (rawCodec) Unmarshal(data []byte, message any) error {
	*message.(*[]byte) = append([]byte(nil), data...)
	return nil
}

// forward passes one call on, and shows its requests to the recording.
func forward(store *grpc.ClientConn, r *recording, from grpc.ServerStream) error {
	method, _ := grpc.MethodFromServerStream(from)
	headers, _ := metadata.FromIncomingContext(from.Context())
	client, _ := peer.FromContext(from.Context())
	to, err := store.NewStream(metadata.NewOutgoingContext(from.Context(), headers),
		&grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method, grpc.ForceCodec(rawCodec{}))
	if err != nil {
		return err
	}
	go func() {
		call := &call{method: method, connection: client.Addr.String()}
		defer r.end(call)
		var request []byte
		for from.RecvMsg(&request) == nil && to.SendMsg(&request) == nil {
			r.see(call, request)
		}
		_ = to.CloseSend()
	}()
	for {
		var response []byte
		if err := to.RecvMsg(&response); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if err := from.SendMsg(&response); err != nil {
			return err
		}
	}
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	listen := flag.String("listen", "", "host:port for the kube-apiserver")
	address := flag.String("store", "", "host:port of the tenant")
	origin := flag.String("origin", "", "what is recorded, for the profile's readers")
	flag.Parse()
	if *listen == "" || *address == "" {
		log.Fatal("give -listen and -store")
	}
	store, err := grpc.NewClient(*address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))
	must(err)
	listener, err := net.Listen("tcp", *listen)
	must(err)
	r := newRecording()
	server := grpc.NewServer(grpc.ForceServerCodec(rawCodec{}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 1, PermitWithoutStream: true}),
		grpc.UnknownServiceHandler(func(_ any, from grpc.ServerStream) error { return forward(store, r, from) }))
	go func() { must(server.Serve(listener)) }()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		r.begin(lines.Text())
	}
	all, err := pb.NewKVClient(store).Range(context.Background(), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
	must(err)
	must(json.NewEncoder(os.Stdout).Encode(r.finish(*origin, all.Kvs)))
}
