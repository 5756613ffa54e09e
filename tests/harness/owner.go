package harness

import (
	"encoding/binary"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"syscall"
)

// owner finds the member that opened a connection. All members dial from the same address, so the
// kernel is asked for the socket of the other end. The process with this socket is the member's.
// The members need no changes for that, and the test no privileges.
func (n *network) owner(conn *net.TCPConn) *Member {
	n.processes.RLock()
	defer n.processes.RUnlock()
	inode := n.socket(conn)
	n.mu.Lock()
	members := slices.Collect(maps.Keys(n.members))
	n.mu.Unlock()
	for _, m := range members {
		if inode != 0 && holds(m.pid.Load(), inode) {
			return m
		}
	}
	return nil
}

// socket returns the inode of the other end of a connection on this machine, or 0 if that end is
// closed. It asks sock_diag(7), because reading /proc/net/tcp takes so long on a busy machine that
// members give up and dial again.
func (n *network) socket(conn *net.TCPConn) uint32 {
	const sockDiagByFamily, inodeAt = 20, syscall.NLMSG_HDRLEN + 68
	// The local address of the other end is the remote address of this one.
	local, remote := conn.RemoteAddr().(*net.TCPAddr), conn.LocalAddr().(*net.TCPAddr)
	// The message is a nlmsghdr and an inet_diag_req_v2, for any state and without a cookie.
	all := []byte{0xff, 0xff, 0xff, 0xff}
	body := slices.Concat([]byte{syscall.AF_INET, syscall.IPPROTO_TCP, 0, 0}, all,
		binary.BigEndian.AppendUint32(nil, uint32(local.Port<<16|remote.Port)),
		local.IP.To4(), make([]byte, 12), remote.IP.To4(), make([]byte, 12+4), all, all)
	request, _ := binary.Append(nil, binary.NativeEndian,
		syscall.NlMsghdr{Len: uint32(syscall.NLMSG_HDRLEN + len(body)), Type: sockDiagByFamily, Flags: syscall.NLM_F_REQUEST})
	response := make([]byte, 1024)
	kernel, err := syscall.Socket(syscall.AF_NETLINK, syscall.SOCK_DGRAM|syscall.SOCK_CLOEXEC, syscall.NETLINK_INET_DIAG)
	if err == nil {
		defer syscall.Close(kernel)
		if _, err = syscall.Write(kernel, append(request, body...)); err == nil {
			_, err = syscall.Read(kernel, response)
		}
	}
	if err != nil {
		n.t.Errorf("ask sock_diag: %v", err)
	}
	if binary.NativeEndian.Uint16(response[4:]) != sockDiagByFamily {
		return 0
	}
	return binary.NativeEndian.Uint32(response[inodeAt:])
}

// holds tells whether a process has this socket open.
func holds(pid int64, inode uint32) bool {
	if pid == 0 {
		return false
	}
	directory := fmt.Sprintf("/proc/%d/fd", pid)
	files, err := os.ReadDir(directory)
	if err != nil {
		return false
	}
	for _, file := range files {
		if target, err := os.Readlink(directory + "/" + file.Name()); err == nil && target == fmt.Sprintf("socket:[%d]", inode) {
			return true
		}
	}
	return false
}
