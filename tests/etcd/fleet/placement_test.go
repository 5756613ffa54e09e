package fleet

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"os"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

// placement says where a control plane keeps its state.
type placement struct {
	Endpoints     []string
	CA, Cert, Key string
	// Sidecars has the socket of each kube-apiserver's own kine, in place of the above.
	Sidecars          []string
	Prefix            string
	LeavesCompactions bool
}

func (at placement) credentials() *tls.Config {
	if at.Sidecars != nil {
		return nil
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(at.CA)))
	return &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{must(tls.LoadX509KeyPair(at.Cert, at.Key))}}
}

// putsMax returns how many puts of the set-up share a transaction. A kine takes only one.
func (at placement) putsMax() int {
	if at.Sidecars != nil {
		return 1
	}
	return 40
}

// connect returns a resource's client of this number. The kube-apiservers have them in turn.
func (at placement) connect(credentials *tls.Config, number int, options ...grpc.DialOption) *clientv3.Client {
	config := clientv3.Config{Logger: zap.NewNop(), DialKeepAliveTime: 30 * time.Second, DialKeepAliveTimeout: 10 * time.Second}
	if at.Sidecars != nil {
		config.Endpoints = []string{at.Sidecars[number%len(at.Sidecars)]}
	} else {
		config.Endpoints, config.TLS = at.Endpoints, credentials
		config.DialOptions = append(options, grpc.WithContextDialer(dial))
	}
	return must(clientv3.New(config))
}

// dial connects from a loopback address of this process, because one address has too few ports for
// a full cell. As in gRPC's own dialer, Go adds no probes of TCP.
func dial(ctx context.Context, address string) (net.Conn, error) {
	const bindAddressNoPort = 24
	dialer := net.Dialer{
		KeepAlive: -1,
		Control: func(_, _ string, socket syscall.RawConn) error {
			return socket.Control(func(fd uintptr) { check(syscall.SetsockoptInt(int(fd), syscall.IPPROTO_IP, bindAddressNoPort, 1)) })
		},
	}
	// A loopback address does not reach the zones of the imitated cloud.
	if strings.HasPrefix(address, "127.") {
		dialer.LocalAddr = &net.TCPAddr{IP: net.IPv4(127, 99, byte(os.Getpid()), 1)}
	}
	return dialer.DialContext(ctx, "tcp", address)
}
