package cliapp

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/internal/text/textfile"
)

// ReadPluginConfig parses a JSON object, given literally or as @FILE. flag names it in errors.
func (a *App) ReadPluginConfig(flag, text string) (*structpb.Struct, error) {
	raw, invalid := []byte(text), Usagef
	if name, ok := strings.CutPrefix(text, "@"); ok {
		var err error
		invalid = Configf
		if raw, err = a.ReadInput(name); err != nil {
			return nil, Configf("%s: %v", flag, err)
		}
	}
	var config structpb.Struct
	if err := protojson.Unmarshal(bytes.TrimSpace(raw), &config); err != nil {
		return nil, invalid("%s: %s: expected a JSON object", flag, OneLine(err))
	}
	return &config, nil
}

// MaxInput is the default size limit of a file or stdin.
const MaxInput = 1 << 20

// ReadInput decodes a text file, or stdin for "-", up to MaxInput.
func (a *App) ReadInput(name string) ([]byte, error) {
	raw, err := a.readRaw(name, MaxInput)
	if err != nil {
		return nil, err
	}
	text, err := textfile.Decode(raw)
	if err != nil {
		return nil, fmt.Errorf("%s %w", name, err)
	}
	return text, nil
}

// ReadUnchecked is ReadInput for a parser that itself reports the lines in another encoding.
func (a *App) ReadUnchecked(name string, limit int) ([]byte, error) {
	raw, err := a.readRaw(name, limit)
	return textfile.DecodeUnchecked(raw), err
}

func (a *App) readRaw(name string, limit int) ([]byte, error) {
	in := a.Stdin
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		in = f
	}
	raw, err := io.ReadAll(io.LimitReader(in, int64(limit)+1))
	if err != nil {
		return nil, err
	}
	if len(raw) > limit {
		return nil, fmt.Errorf("%s is too long: the limit is %d bytes", name, limit)
	}
	return raw, nil
}

// OneLine collapses the whitespace of an error, which protojson varies on purpose.
func OneLine(err error) string { return strings.Join(strings.Fields(err.Error()), " ") }
