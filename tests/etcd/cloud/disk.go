package cloud

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// Reads and writes share these limits.
const (
	diskBytesPerSecond    = 125_000_000
	diskRequestsPerSecond = 3000
	diskLatency           = time.Millisecond
	diskRequestBytesMax   = 256 << 10
	diskOpenRequestsMax   = 64
	diskBytes             = 16 << 30
)

// A disk is an open volume. It has no write cache, so a write takes its time and a flush none.
type disk struct {
	bottleneck
	// image has the contents. It has no name, so that it ends with this process.
	image *os.File
}

// request returns when a read or a write is done.
func (d *disk) request(now time.Time, bytes int) time.Time {
	work := max(time.Second/diskRequestsPerSecond, transferTime(bytes, diskBytesPerSecond))
	return d.queue(now, work).Add(diskLatency)
}

func (d *disk) Read(_ context.Context, into []byte, offset int64) (fuse.ReadResult, syscall.Errno) {
	done := d.request(time.Now(), len(into))
	bytes, err := d.image.ReadAt(into, offset)
	sleepUntil(done)
	return fuse.ReadResultData(into[:bytes]), fs.ToErrno(err)
}

func (d *disk) Write(_ context.Context, data []byte, offset int64) (uint32, syscall.Errno) {
	done := d.request(time.Now(), len(data))
	bytes, err := d.image.WriteAt(data, offset)
	sleepUntil(done)
	return uint32(bytes), fs.ToErrno(err)
}

func (d *disk) Fsync(context.Context, uint32) syscall.Errno { return fs.OK }

func (d *disk) Release(context.Context) syscall.Errno { return fs.ToErrno(d.image.Close()) }

// A volume is a file that gives an empty disk to whoever opens it.
type volume struct{ fs.Inode }

func (*volume) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode, out.Size = 0o600, diskBytes
	return fs.OK
}

func (*volume) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	image, err := os.CreateTemp("", "tenure-cloud-image-")
	if err != nil {
		return nil, 0, fs.ToErrno(err)
	}
	if err = os.Remove(image.Name()); err == nil {
		err = image.Truncate(diskBytes)
	}
	return &disk{image: image}, fuse.FOPEN_DIRECT_IO | fuse.FOPEN_PARALLEL_DIRECT_WRITES, fs.ToErrno(err)
}

// serveVolumes mounts a new directory with a volume for each zone.
func serveVolumes(dir string, zones []Zone) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}

	root := &fs.Inode{}
	options := &fs.Options{MountOptions: fuse.MountOptions{
		DirectMountStrict: true, MaxWrite: diskRequestBytesMax,
		// Otherwise the kernel would wait for each request of a loop device before the next.
		ExtraCapabilities: fuse.CAP_ASYNC_DIO, MaxBackground: 2 * zoneCount * diskOpenRequestsMax,
	}}
	options.OnAdd = func(ctx context.Context) {
		for i := range zones {
			name := fmt.Sprint("zone", i+1)
			root.AddChild(name, root.NewPersistentInode(ctx, &volume{}, fs.StableAttr{}), false)
			zones[i].Volume = filepath.Join(dir, name)
		}
	}
	if _, err := fs.Mount(dir, root, options); err != nil {
		return fmt.Errorf("mount the volumes with FUSE: %w", err)
	}
	return nil
}
