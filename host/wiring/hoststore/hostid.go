package hoststore

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/datadir"
	"github.com/dodona-project/dodona/internal/text/textfile"
)

const hostIDFile = "host.id"

// loadHostID returns the ID that names this host in audit entries and leases. It is
// generated once and kept in the data directory.
func loadHostID(dataDir string) (string, error) {
	name := filepath.Join(dataDir, hostIDFile)
	text, err := textfile.ReadRaw(name)
	if err == nil {
		id := strings.TrimSpace(string(text))
		if _, err := hex.DecodeString(id); err != nil || len(id) != 16 {
			return "", fmt.Errorf("%w: %s does not contain a host ID of 16 hex digits; remove it to generate a new one", store.ErrRefused, name)
		}
		return id, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	var b [8]byte
	if _, err := rand.Read(b[:]); err != nil {
		return "", err
	}
	id := hex.EncodeToString(b[:])
	return id, datadir.WriteFile(name, []byte(id+"\n"))
}
