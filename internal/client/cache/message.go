package cache

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"google.golang.org/protobuf/proto"
)

// messageFormat is that of a file without a version: magic || SHA-256 of the message || protobuf message.
type messageFormat struct{ kind, magic string }

func (f messageFormat) encode(message proto.Message) ([]byte, error) {
	encoded, err := proto.Marshal(message)
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256(encoded)
	return slices.Concat([]byte(f.magic), sum[:], encoded), nil
}

// decode reports whether the content is intact.
func (f messageFormat) decode(content []byte, message proto.Message) bool {
	content, hasMagic := bytes.CutPrefix(content, []byte(f.magic))
	intact := hasMagic && len(content) >= sha256.Size && sha256.Sum256(content[sha256.Size:]) == [sha256.Size]byte(content)
	return intact && proto.Unmarshal(content[sha256.Size:], message) == nil
}

// saveMessage replaces a file; see replacement for revokes.
func (d *Dir) saveMessage(format messageFormat, name string, message proto.Message, revokes func() bool) error {
	content, err := format.encode(message)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(d.Path, 0o700); err != nil {
		return err
	}
	return d.replaceRules(replacement{name: name, content: content, durable: true, revokes: revokes})
}

func (d *Dir) loadMessage(format messageFormat, name string, message proto.Message) error {
	file := filepath.Join(d.Path, name)
	content, err := read(file)
	if err != nil {
		return fmt.Errorf("%s file %s: %w", format.kind, file, err)
	}
	if !format.decode(content, message) {
		return fmt.Errorf("%s file %s is corrupt", format.kind, file)
	}
	return nil
}
