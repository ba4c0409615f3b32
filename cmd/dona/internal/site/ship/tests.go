package ship

import (
	"fmt"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/envflags"
)

// TestCommand returns the test command that a version was shipped with, or "".
func (s *Site) TestCommand(name string) (string, error) {
	own, err := readValues(s.OwnFile(name))
	return own[envflags.Test], err
}

// SetTest makes a test command a setting of the draft, and returns the one that applies. Call it after
// Persist. A command belongs to the content whose tests it runs, so an empty one means that of the stable
// version if the content is the same, and otherwise none.
func (d *Draft) SetTest(command, stable string) (string, error) {
	s := d.site
	if command == "" && stable != "" {
		r, err := s.readRecord(stable)
		if err != nil {
			return "", err
		}
		if d.hasContentOf(r) {
			return values(d.settings)[envflags.Test], nil
		}
	}
	d.settings = envflags.Without(d.settings, envflags.Test)
	if command == "" {
		return "", nil
	}
	if !s.unit.readsOwnFile {
		return "", fmt.Errorf("%s does not read the settings of one version; update it with: dona setup %s", s.Unit(""), s.Service)
	}
	d.settings = merge(d.settings, map[string]string{envflags.Test: command})
	return command, nil
}

func (d *Draft) hasContentOf(r *record) bool {
	switch {
	case r == nil:
		return false
	case d.Image != nil:
		return d.Image.ID == r.Image
	}
	return d.Tree.Digest == r.Files
}
