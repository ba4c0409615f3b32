package ship

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/container"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/text/atomicfile"
)

// A record marks a version as installed by this package. It is written before the version's other
// parts, and deleted after them.
type record struct {
	Fingerprint string    `json:"fingerprint"`
	Files       string    `json:"files"`           // the digest of its directory
	Image       string    `json:"image,omitempty"` // ID
	HasSettings bool      `json:"has_settings,omitempty"`
	Installed   time.Time `json:"installed"`
	Variables   []string  `json:"variables,omitempty"` // the names in the shared file at that time

	name string
}

func (s *Site) recordDir(name string) string { return filepath.Join(s.stateDir(), "versions", name) }
func (s *Site) recordFile(name string) string {
	return filepath.Join(s.recordDir(name), "version.json")
}

// readRecord returns nil if there is none.
func (s *Site) readRecord(name string) (*record, error) {
	text, err := readOptional(s.recordFile(name))
	if text == "" {
		return nil, err
	}
	r := &record{name: name}
	if err := json.Unmarshal([]byte(text), r); err != nil {
		return nil, fmt.Errorf("%s is corrupt; restore or delete it: %w", s.recordFile(name), err)
	}
	return r, nil
}

func writePrivate(name string, data []byte) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(name, data)
}

func writeJSON(name string, value any) error {
	data, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return writePrivate(name, append(data, '\n'))
}

// Install makes the draft the version that ChooseName returned, unless that exists. Its directory
// appears last, and is complete even after a power failure.
func (d *Draft) Install(ctx context.Context, name string) error {
	s := d.site
	if err := d.installSeeds(); err != nil {
		return err
	}
	if exists(s.Dir(name)) {
		_, err := s.RestoreImage(ctx, name)
		return err
	}
	if err := d.writeRecord(name); err != nil {
		return err
	}
	if d.settings != "" {
		if err := writePrivate(s.OwnFile(name), []byte(d.settings)); err != nil {
			return err
		}
	}
	if d.Image != nil {
		if err := s.engine.Keep(ctx, d.Image, container.Tag(s.Service, name)); err != nil {
			return err
		}
	}
	// The application can read every file and change none. Other users cannot enter.
	if err := os.Chown(d.Dir(), -1, s.unit.group); err != nil {
		return err
	}
	if err := os.Chmod(d.Dir(), 0o750); err != nil {
		return err
	}
	if err := s.flush(d.temporary); err != nil {
		return s.explainFullDisk(err)
	}
	if err := os.Rename(d.Dir(), s.Dir(name)); err != nil {
		return err
	}
	return d.temporary.Sync()
}

func (d *Draft) writeRecord(name string) error {
	fingerprint, err := d.fingerprint()
	if err != nil {
		return err
	}
	r := record{Fingerprint: fingerprint, Files: d.Tree.Digest, HasSettings: d.settings != "", Installed: time.Now()}
	if d.Image != nil {
		r.Image = d.Image.ID
	}
	shared, err := readValues(d.site.SharedFile())
	if err != nil {
		return err
	}
	r.Variables = slices.Sorted(maps.Keys(shared))
	return writeJSON(d.site.recordFile(name), r)
}

// RestoreImage makes sure that the engine has a version's image and tag. It returns nil for a directory.
func (s *Site) RestoreImage(ctx context.Context, name string) (*container.Image, error) {
	image, err := container.ReadImage(s.Dir(name))
	if image == nil {
		return nil, err
	}
	if s.Engine == "" {
		return nil, fmt.Errorf("%s is an image, which requires: dona setup %s --engine docker", name, s.Service)
	}
	if err := s.engine.Restore(ctx, image); err != nil {
		return nil, err
	}
	return image, s.engine.Keep(ctx, image, container.Tag(s.Service, name))
}

// Versions lists the site's directories, however they were installed.
func (s *Site) Versions() (names []string, err error) {
	entries, err := os.ReadDir(s.versionsDir())
	for _, entry := range entries {
		if !entry.Type().IsRegular() && limits.Name(entry.Name()) == nil {
			names = append(names, entry.Name())
		}
	}
	return names, err
}
