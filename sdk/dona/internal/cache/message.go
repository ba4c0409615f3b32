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

func (d *Dir) saveMessage(format messageFormat, name string, message proto.Message) error {
	encoded, err := proto.Marshal(message)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(d.Path, 0o700); err != nil {
		return err
	}
	sum := sha256.Sum256(encoded)
	return d.replace(name, slices.Concat([]byte(format.magic), sum[:], encoded))
}

func (d *Dir) loadMessage(format messageFormat, name string, message proto.Message) error {
	file := filepath.Join(d.Path, name)
	content, err := read(file)
	if err != nil {
		return fmt.Errorf("%s file %s: %w", format.kind, file, err)
	}
	content, hasMagic := bytes.CutPrefix(content, []byte(format.magic))
	intact := hasMagic && len(content) >= sha256.Size && sha256.Sum256(content[sha256.Size:]) == [sha256.Size]byte(content)
	if !intact || proto.Unmarshal(content[sha256.Size:], message) != nil {
		return fmt.Errorf("%s file %s is corrupt", format.kind, file)
	}
	return nil
}
