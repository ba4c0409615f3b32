package cache

import (
	"encoding/json"
	"os"
	"path/filepath"
)

// contactFile contains a dot, so it cannot be the name of a service.
const contactFile = "contact.json"

// SaveContact stores when a host last responded, as a value that encodes to JSON.
func (d *Dir) SaveContact(record any) error {
	content, err := json.Marshal(record)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(d.Path, 0o700); err != nil {
		return err
	}
	return d.replaceRules(replacement{name: contactFile, content: content, durable: true, revokes: func() bool { return false }})
}

// LoadContact reads what SaveContact stored, or returns fs.ErrNotExist.
func (d *Dir) LoadContact(record any) error {
	content, err := read(filepath.Join(d.Path, contactFile))
	if err != nil {
		return err
	}
	return json.Unmarshal(content, record)
}
