package setup

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
)

const stateFile = "/etc/dona/setup.json"

// state is what one run leaves for the next.
type state struct {
	sites
	Files     map[string]string `json:"files,omitempty"`     // SHA-256 of each file as it was generated
	Restart   map[string]bool   `json:"restart,omitempty"`   // units that may run with older settings
	Inherited map[string]bool   `json:"inherited,omitempty"` // users' files that may have a copy of generated values
}

func loadState(m *Machine) (*state, error) {
	s := &state{}
	text, err := m.read(stateFile)
	if err == nil {
		err = json.Unmarshal([]byte(text), s)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot read %s: %w; restore it, or delete it and pass all flags again", stateFile, err)
	}
	if s.Files == nil {
		s.Files = map[string]string{}
	}
	if s.Inherited == nil {
		s.Inherited = map[string]bool{}
	}
	if s.Restart == nil {
		s.Restart = map[string]bool{}
	}
	return s, nil
}

func (s *state) save(m *Machine) error {
	text, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return err
	}
	return m.write(stateFile, string(text)+"\n", 0o600)
}

// requireRestart is called before a unit's settings change, so that an interrupted run does not
// lose the restart.
func (p *Plan) requireRestart(unit string) error {
	p.state.Restart[unit] = true
	return p.state.save(p.machine)
}

// A file is generated from the settings.
type file struct {
	name, text string
	mode       fs.FileMode
	unit       string // to restart after a change; optional
	overwrite  bool   // the user has another file for these settings, so edits are not kept
}

func describeUpdate(name, unit string) string {
	if unit == "" {
		return "update " + name
	}
	return "update " + name + ", which restarts " + unit
}

func digest(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }

// planFiles writes the files that are missing or outdated, except those that the user has edited.
func (p *Plan) planFiles(files []file) error {
	for _, f := range files {
		current, err := p.machine.read(f.name)
		missing, generated := errors.Is(err, fs.ErrNotExist), p.state.Files[f.name]
		switch {
		case err != nil && !missing:
			return err
		case current == f.text:
			p.state.Files[f.name] = digest(f.text)
		case missing && f.unit != "" && p.saved.First.Service != "":
			p.add("write "+f.name+", which restarts "+f.unit, func(context.Context) error { return p.writeFile(f) })
		case missing:
			p.add("write "+f.name, func(context.Context) error { return p.writeFile(f) })
		case f.overwrite, digest(current) == generated:
			p.add(describeUpdate(f.name, f.unit), func(context.Context) error { return p.writeFile(f) })
		case digest(f.text) != generated || p.machine.exists(f.name+".new"):
			p.unmetf("%s has your edits, so the new settings do not apply; merge %[1]s.new into it, delete that file, and restart the unit", f.name)
			p.add("keep "+f.name+", and write "+f.name+".new", func(context.Context) error { return p.writeAs(f, f.name+".new") })
		}
	}
	return nil
}

func (p *Plan) writeFile(f file) error {
	if f.unit != "" {
		if err := p.requireRestart(f.unit); err != nil {
			return err
		}
	}
	return p.writeAs(f, f.name)
}

func (p *Plan) writeAs(f file, name string) error {
	if err := p.machine.write(name, f.text, f.mode); err != nil {
		return err
	}
	p.state.Files[f.name] = digest(f.text)
	return p.state.save(p.machine)
}
