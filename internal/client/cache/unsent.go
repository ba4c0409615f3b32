package cache

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/process/filelock"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// MaxUnsent limits the bytes of unsent reports, for all callers of one service and region together.
	MaxUnsent = 64 << 20
	// maxUnsentAge is how long the hosts recognize a batch that they have already counted.
	maxUnsentAge = 30 * 24 * time.Hour

	markerSuffix = ".owner"
	batchSuffix  = ".batch"
)

var batchFormat = messageFormat{"report", "dona-report-file 1\n"}

// Unsent holds the reports that no host has acknowledged. Each caller locks a marker file while it
// runs, and the others deliver its batches once that is unlocked. It is safe for concurrent use.
// Forget and Close accept a nil receiver.
type Unsent struct {
	path string

	mu      sync.Mutex
	root    *os.Root            // nil until Own; it follows the directory when a CA rotation renames it
	markers map[string]*os.File // by reporter ID
}

// Unsent returns the reports of the callers with the given key, or nil if this system cannot lock files.
func (d *Dir) Unsent(key string) *Unsent {
	if !filelock.Supported {
		return nil
	}
	// The name contains a dot, so it cannot be that of a service.
	name := fmt.Sprintf("unsent.%.8x", sha256.Sum256(fmt.Appendf(nil, "%d %s", os.Getuid(), key)))
	return &Unsent{path: filepath.Join(d.Path, name), markers: map[string]*os.File{}}
}

// Own creates and locks a reporter's marker, which holds a batch without items.
func (u *Unsent) Own(marker *donav1.StatsBatch) error {
	content, err := batchFormat.encode(marker)
	if err != nil {
		return err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if err := u.open(); err != nil {
		return err
	}
	// It gets its name once it is locked, or another caller could take it for an ended one's.
	name := marker.ReporterId + markerSuffix
	f, err := u.root.OpenFile("."+name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err = errors.Join(err, filelock.Try(f)); err == nil {
		err = u.root.Rename("."+name, name)
	}
	if err != nil {
		return errors.Join(err, f.Close(), u.root.Remove("."+name))
	}
	u.markers[marker.ReporterId] = f
	return nil
}

func (u *Unsent) open() (err error) {
	if u.root != nil {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(u.path), 0o700); err != nil {
		return err
	}
	if err := makeOwn(u.path); err != nil {
		return err
	}
	u.root, err = os.OpenRoot(u.path)
	return err
}

// batchName sorts by sequence number.
func batchName(b *donav1.StatsBatch) string {
	return fmt.Sprintf("%s.%020d%s", b.ReporterId, b.Sequence, batchSuffix)
}

// Save stores a batch of an own reporter, in place of any with the same sequence number.
func (u *Unsent) Save(b *donav1.StatsBatch) error {
	content, err := batchFormat.encode(b)
	if err != nil {
		return err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.markers[b.ReporterId] == nil {
		return fmt.Errorf("%s has no marker file of this caller", u.path)
	}
	size := int64(len(content))
	for _, file := range listFiles(u.root) {
		size += file.Size()
	}
	if size > MaxUnsent {
		return fmt.Errorf("%s would exceed the limit of %d MiB", u.path, MaxUnsent>>20)
	}
	name := batchName(b)
	if err = u.root.WriteFile("."+name, content, 0o600); err == nil {
		err = u.root.Rename("."+name, name)
	}
	if err != nil {
		_ = u.root.Remove("." + name)
	}
	return err
}

// Remove deletes a saved batch. If that fails, the hosts recognize the batch when it is sent again.
func (u *Unsent) Remove(b *donav1.StatsBatch) {
	u.mu.Lock()
	defer u.mu.Unlock()
	_ = u.root.Remove(batchName(b))
}

// Forget deletes the marker of an own reporter whose account has ended.
func (u *Unsent) Forget(id string) {
	if u == nil {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if f := u.markers[id]; f != nil {
		_ = u.root.Remove(id + markerSuffix)
		_ = f.Close()
		delete(u.markers, id)
	}
}

// Close unlocks the remaining markers, which leaves their batches to other callers.
func (u *Unsent) Close() {
	if u == nil {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, f := range u.markers {
		_ = f.Close()
	}
	clear(u.markers)
	if u.root != nil {
		_ = u.root.Close()
	}
}

// listFiles returns the regular files, sorted by name.
func listFiles(root *os.Root) (files []fs.FileInfo) {
	entries, _ := fs.ReadDir(root.FS(), ".")
	for _, entry := range entries {
		if info, err := root.Lstat(entry.Name()); err == nil && info.Mode().IsRegular() {
			files = append(files, info)
		}
	}
	return files
}

// Abandoned yields the files of each caller that has ended, and locks them meanwhile. It deletes
// expired files that no marker accounts for.
func (u *Unsent) Abandoned() iter.Seq[*Left] {
	return func(yield func(*Left) bool) {
		u.mu.Lock()
		root := u.root
		u.mu.Unlock()
		if root == nil {
			return
		}
		for _, file := range listFiles(root) {
			id, _, _ := strings.Cut(file.Name(), ".")
			if file.Name() == id+markerSuffix && id != "" {
				if !visitAbandoned(root, id, yield) {
					return
				}
			} else if time.Since(file.ModTime()) > maxUnsentAge {
				removeOrphan(root, id, file.Name())
			}
		}
	}
}

func removeOrphan(root *os.Root, id, name string) {
	if _, err := root.Lstat(id + markerSuffix); errors.Is(err, fs.ErrNotExist) {
		_ = root.Remove(name)
	}
}

// visitAbandoned calls yield unless the marker is locked, and reports whether to go on.
func visitAbandoned(root *os.Root, id string, yield func(*Left) bool) bool {
	name := id + markerSuffix
	f, err := root.OpenFile(name, os.O_RDWR, 0) // NFS locks only files that are open for writing
	if err != nil {
		return true
	}
	defer f.Close()
	if filelock.Try(f) != nil {
		return true
	}
	left := &Left{ID: id, root: root}
	left.Marker, err = left.read(name)
	if errors.Is(err, fs.ErrNotExist) { // another caller has delivered its batches
		return true
	}
	if err != nil { // the lock alone proves that its owner has ended
		left.Marker = &donav1.StatsBatch{ReporterId: id, Account: &donav1.CallAccount{}}
	}
	return yield(left)
}

// Left is the files of a caller that has ended.
type Left struct {
	ID     string
	Marker *donav1.StatsBatch
	root   *os.Root
}

// Batches yields the batches in order, and an error for each that is corrupt or expired.
func (l *Left) Batches() iter.Seq2[*donav1.StatsBatch, error] {
	return func(yield func(*donav1.StatsBatch, error) bool) {
		for _, name := range l.batchNames() {
			b, err := l.read(name)
			mayCountTwice := err == nil && b.Account.State == donav1.CallAccount_STATE_UNSPECIFIED
			if mayCountTwice && time.Since(time.UnixMilli(b.Account.ThroughUnixMs)) > maxUnsentAge {
				b, err = nil, fmt.Errorf("report file %s has expired", name)
			}
			if !yield(b, err) {
				return
			}
		}
	}
}

// Delete removes the files. The marker is last, so that another caller can resume.
func (l *Left) Delete() {
	for _, name := range l.batchNames() {
		_ = l.root.Remove(name)
	}
	_ = l.root.Remove(l.ID + markerSuffix)
}

func (l *Left) batchNames() (names []string) {
	entries, _ := fs.ReadDir(l.root.FS(), ".")
	for _, entry := range entries {
		if name := entry.Name(); strings.HasPrefix(name, l.ID+".") && strings.HasSuffix(name, batchSuffix) {
			names = append(names, name)
		}
	}
	return names
}

func (l *Left) read(name string) (*donav1.StatsBatch, error) {
	info, err := l.root.Lstat(name)
	if err != nil {
		return nil, err
	}
	corrupt := fmt.Errorf("report file %s is corrupt", name)
	if !info.Mode().IsRegular() || info.Size() > MaxFile {
		return nil, corrupt
	}
	if err := owned(info); err != nil {
		return nil, fmt.Errorf("report file %s %w", name, err)
	}
	content, err := l.root.ReadFile(name)
	if err != nil {
		return nil, err
	}
	b := &donav1.StatsBatch{}
	if !batchFormat.decode(content, b) || b.ReporterId != l.ID || b.Account == nil {
		return nil, corrupt
	}
	return b, nil
}
