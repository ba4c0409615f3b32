package embedded

import (
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/dodona-project/dodona/host/store"
)

const (
	// maxReserve is preallocated after the last page of store.db, where another
	// process that fills the volume cannot take it.
	maxReserve = 8 << 20
	// ballastName is a file of half that size. It is deleted when the volume fills up,
	// to make room for the archive segment that must precede a trim.
	ballastName = "store.reserve"

	remedy = "free space on the data directory's volume"
)

// space measures the room that a store has and maintains its reserve.
type space struct {
	dir  string
	data *os.File
	last atomic.Pointer[store.Usage]

	mu        sync.Mutex
	end       int64 // offset after the last page
	free      int64 // bytes in free pages before end
	allocated int64 // offset up to which data was preallocated
	ballast   int64 // bytes held by the ballast file
	inside    int64 // bytes that can be written without new disk blocks
}

func newSpace(dir string, data *os.File) *space {
	s := &space{dir: dir, data: data}
	s.ballast = s.ballastSize()
	return s
}

func (s *space) ballastSize() int64 {
	var st unix.Stat_t
	if unix.Stat(filepath.Join(s.dir, ballastName), &st) != nil {
		return 0
	}
	return st.Blocks * 512
}

// setPages records the file's layout after a commit.
func (s *space) setPages(end, free int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.end, s.free = end, free
}

func (s *space) room() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.inside
}

// usage returns the latest measurement. A store without a file has a nil space.
func (s *space) usage() store.Usage {
	if s == nil {
		return store.Usage{}
	}
	return *s.last.Load()
}

// volume returns zeros if the file system does not report its size.
func (s *space) volume() (total, free int64) {
	var fs unix.Statfs_t
	if unix.Fstatfs(int(s.data.Fd()), &fs) != nil {
		return 0, 0
	}
	return int64(fs.Blocks) * int64(fs.Bsize), int64(fs.Bavail) * int64(fs.Bsize)
}

// tail returns the bytes allocated after the last page.
func (s *space) tail() int64 {
	var st unix.Stat_t
	if unix.Fstat(int(s.data.Fd()), &st) != nil {
		return 0
	}
	return max(0, st.Blocks*512-s.end)
}

// measure updates the usage, and replenishes or releases the reserve.
func (s *space) measure() (u store.Usage) {
	if s == nil {
		return u
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.last.Store(&u)
	u.Used = s.end - s.free
	total, free := s.volume()
	if total <= 0 {
		return u
	}
	reserve := min(maxReserve, total/8)
	free = s.maintain(reserve, free)
	s.inside = s.free + s.tail()
	headroom := max(0, free+s.inside+s.ballast-reserve-reserve/2)
	u.Capacity = u.Used + headroom
	switch {
	case headroom < reserve/4:
		u.Space, u.Capacity = store.SpaceFull, u.Used // ordinary writes cannot use the rest
	case headroom < max(reserve, min(u.Capacity/5, 1<<30)):
		u.Space = store.SpaceLow
	case free < reserve/2+min(u.Used/5, 1<<30):
		// Free pages are of no use to the archive. If reports filled them now, there would
		// be no room for the segments that free them again.
		u.Space = store.SpaceLow
	}
	return u
}

// maintain adjusts the preallocation and the ballast, and returns the volume's free
// space afterwards. Without preallocation support the reserve is only accounted for.
func (s *space) maintain(reserve, free int64) int64 {
	ballast, size := filepath.Join(s.dir, ballastName), reserve/2
	if length := reserve + reserve/8; s.allocated < s.end+reserve && free > length-s.tail()+size {
		if err := allocate(s.data, s.end, length); errors.Is(err, unix.EDQUOT) || errors.Is(err, unix.ENOSPC) {
			free = 0 // statfs does not show user quotas
		} else {
			s.allocated = s.end + length
			_, free = s.volume()
		}
	}
	switch {
	case s.ballast > 0 && free < size/2:
		if err := os.Remove(ballast); err == nil {
			free += s.ballast
		}
		s.ballast = 0
	case s.ballast == 0 && free > 3*size:
		if f, err := os.OpenFile(ballast, os.O_CREATE|os.O_WRONLY|unix.O_NOFOLLOW, 0o600); err == nil {
			_ = allocate(f, 0, size) // what it achieved is read back below
			_ = f.Close()
		}
		s.ballast = max(1, s.ballastSize()) // not retried if unsupported
		free -= s.ballast
	}
	return free
}

// CheckSpace implements store.Bounded.
func (b *backend) CheckSpace(d store.Durability, p store.Priority) error {
	if d == store.Soft {
		return nil
	}
	return b.space.measure().Admit(d, p, remedy)
}
