// Package cache stores each service's last valid snapshot and the ingress rules on disk, so
// that package dona can start while no host is reachable. A file is rejected if it is corrupt,
// belongs to another service or user, or is not a regular file. The snapshot format is:
//
//	"dona-snapshot-file 1\n" || SHA-256 of all that follows || i64be saved, unix ms ||
//	u32be length || protobuf ConfigSnapshot
//
// The message may have an additional field, regionField, with the region of the caller that saved it.
//
// The directory also holds unsent reports; see [Unsent].
//
// Files are replaced atomically and have mode 0600. Processes can share a directory: they
// compare versions and write under a directory lock, so the newest version wins. A file with a
// withdrawn rule is deleted if it cannot be replaced, as on a full disk.
package cache

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/routing/mirror"
	"github.com/dodona-project/dodona/internal/text/atomicfile"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// MaxFile is the largest file that is read, in bytes: twice the largest snapshot.
const MaxFile = 8 << 20

const (
	magic  = "dona-snapshot-file 1\n"
	header = len(magic) + sha256.Size + 8 + 4

	// How long another one is waited for, a client that is being closed included, and
	// how often it is looked for.
	lockPatience = 250 * time.Millisecond
	lockEvery    = 2 * time.Millisecond

	regionField = protowire.MaxValidNumber
)

// ErrNone says that nothing was kept.
var ErrNone = errors.New("no cached snapshot")

// Dir is a folder of kept snapshots. Safe for concurrent use.
type Dir struct {
	Path     string
	Region   string // that the caller declares
	LastWins bool   // Save replaces a newer version too, which may be from a store that no longer exists
}

// Kept is a snapshot that was read back.
type Kept struct {
	Snapshot *mirror.Snapshot
	Saved    time.Time
	File     string
	Region   *string // that the saving caller declared; nil = not recorded
}

// Load reads the snapshot of a service. The error says why there is none to use;
// ErrNone when none was kept.
func (d *Dir) Load(service string) (*Kept, error) {
	file := filepath.Join(d.Path, service)
	b, err := read(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, ErrNone
	}
	if err != nil {
		return nil, fmt.Errorf("snapshot file %s: %w", file, err)
	}
	kept, err := Parse(b, service)
	if err != nil {
		return nil, fmt.Errorf("snapshot file %s: %w", file, err)
	}
	kept.File = file
	return kept, nil
}

func read(file string) ([]byte, error) {
	info, err := os.Lstat(file)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("is not a regular file (type %s)", info.Mode().Type())
	}
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	// What was opened must be what was looked at: the name may have been replaced.
	opened, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if !os.SameFile(info, opened) {
		// A rename by another process in between is harmless when it is a file too.
		if again, err := os.Lstat(file); err != nil || !os.SameFile(again, opened) || !again.Mode().IsRegular() {
			return nil, errors.New("changed while being opened")
		}
	}
	if err := owned(opened); err != nil {
		return nil, err
	}
	if opened.Size() > MaxFile {
		return nil, fmt.Errorf("has %d bytes; the limit is %d", opened.Size(), MaxFile)
	}
	b, err := io.ReadAll(io.LimitReader(f, MaxFile+1))
	if err != nil {
		return nil, err
	}
	if len(b) > MaxFile {
		return nil, fmt.Errorf("has more than %d bytes", MaxFile)
	}
	return b, nil
}

// Parse checks and decodes the content of a file for a service.
func Parse(b []byte, service string) (*Kept, error) {
	if !bytes.HasPrefix(b, []byte(magic)) {
		return nil, errors.New("has an unsupported format")
	}
	if len(b) < header {
		return nil, fmt.Errorf("is truncated after %d bytes", len(b))
	}
	sum, body := b[len(magic):len(magic)+sha256.Size], b[len(magic)+sha256.Size:]
	if got := sha256.Sum256(body); !bytes.Equal(got[:], sum) {
		return nil, errors.New("is corrupt: checksum mismatch")
	}
	saved, length, message := int64(binary.BigEndian.Uint64(body)), binary.BigEndian.Uint32(body[8:]), body[12:]
	if uint64(length) != uint64(len(message)) {
		return nil, fmt.Errorf("declares %d bytes but has %d", length, len(message))
	}
	s := &donav1.ConfigSnapshot{}
	if err := proto.Unmarshal(message, s); err != nil {
		return nil, fmt.Errorf("cannot be decoded: %w", err)
	}
	if s.GetService() != service {
		return nil, fmt.Errorf("belongs to service %.80q", s.GetService())
	}
	if form := s.GetForm(); form != donav1.ConfigSnapshot_FORM_FULL && form != donav1.ConfigSnapshot_FORM_UNSPECIFIED {
		return nil, fmt.Errorf("has form %s; a full snapshot is required", form)
	}
	region := takeRegion(s)
	snapshot, err := mirror.Full(s)
	if err != nil {
		return nil, fmt.Errorf("fails snapshot checksum verification: %w", err)
	}
	return &Kept{Snapshot: snapshot, Saved: time.UnixMilli(saved), Region: region}, nil
}

// takeRegion removes regionField from a snapshot's unknown fields, and returns its value or nil.
func takeRegion(s *donav1.ConfigSnapshot) *string {
	unknown := s.ProtoReflect().GetUnknown()
	value, found := bytes.CutPrefix(unknown, protowire.AppendTag(nil, regionField, protowire.BytesType))
	region, n := protowire.ConsumeString(value)
	if !found || n < 0 {
		return nil
	}
	s.ProtoReflect().SetUnknown(value[n:])
	return &region
}

// Encode returns the content of a file.
func Encode(s *donav1.ConfigSnapshot, saved time.Time) ([]byte, error) { return encode(nil, s, saved) }

// encode puts the fields in prefix before those of the snapshot.
func encode(prefix []byte, s *donav1.ConfigSnapshot, saved time.Time) ([]byte, error) {
	message, err := proto.MarshalOptions{}.MarshalAppend(prefix, s)
	if err != nil {
		return nil, err
	}
	b := make([]byte, header, header+len(message))
	copy(b, magic)
	body := b[len(magic)+sha256.Size:]
	binary.BigEndian.PutUint64(body, uint64(saved.UnixMilli()))
	binary.BigEndian.PutUint32(body[8:], uint32(len(message)))
	b = append(b, message...)
	sum := sha256.Sum256(b[len(magic)+sha256.Size:])
	copy(b[len(magic):], sum[:])
	return b, nil
}

// Save keeps a full snapshot with its checksum, unless a newer version is kept
// already. If that fails, it deletes a file with rules that the snapshot has withdrawn.
func (d *Dir) Save(s *donav1.ConfigSnapshot, now time.Time) error {
	region := protowire.AppendString(protowire.AppendTag(nil, regionField, protowire.BytesType), d.Region)
	b, err := encode(region, s, now)
	if err != nil {
		return fmt.Errorf("cache snapshot: %w", err)
	}
	if len(b) > MaxFile {
		return errors.Join(fmt.Errorf("cache snapshot: %d bytes exceed the limit of %d", len(b), MaxFile), d.Remove(s.GetService()))
	}
	if err := os.MkdirAll(d.Path, 0o700); err != nil {
		return fmt.Errorf("cache snapshot: %w", err)
	}
	defer lock(d.Path)()
	if !d.LastWins && d.hasNewer(s) {
		return nil
	}
	revokes := func() bool {
		kept, err := d.Load(s.GetService())
		return err != nil || revokesRoutes(kept.Snapshot.Config(), s)
	}
	if err := d.replaceRules(replacement{name: s.GetService(), content: b, durable: s.GetConnection().GetTcp(), revokes: revokes}); err != nil {
		return fmt.Errorf("save snapshot: %w", err)
	}
	return nil
}

// Has reports whether there is a snapshot file for a service.
func (d *Dir) Has(service string) bool { return d.exists(service) }

// Remove deletes the snapshot of a service, if there is one.
func (d *Dir) Remove(service string) error { return d.remove(service) }

func (d *Dir) exists(name string) bool {
	_, err := os.Lstat(filepath.Join(d.Path, name))
	return err == nil
}

func (d *Dir) remove(name string) error {
	if err := os.Remove(filepath.Join(d.Path, name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (d *Dir) hasNewer(s *donav1.ConfigSnapshot) bool {
	kept, err := d.Load(s.GetService())
	return err == nil && kept.Snapshot.Version() > s.GetVersion()
}

// replace writes a file atomically.
func (d *Dir) replace(name string, b []byte) error {
	// A service name has no dot, so it cannot clash with a temporary file.
	return atomicfile.WriteUnsynced(filepath.Join(d.Path, name), b)
}
