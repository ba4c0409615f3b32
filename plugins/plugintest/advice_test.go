package plugintest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestAdviceFollowsTheLanguage(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]string{self: "ctx.Done()"}
	for content, term := range map[string]string{
		"#!/usr/bin/env node\n":                 "call.signal",
		"#!/opt/node/venv/bin/python3.13\nPK":   "call.deadline",
		"#!/usr/bin/env -S python3 -u\r\n":      "call.deadline",
		"#!/bin/sh\nexec python3 main.py\n":     "gRPC",
		"\x7fELF, but compiled from other code": "gRPC",
	} {
		path := filepath.Join(t.TempDir(), "plugin")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		want[path] = term
	}
	for path, term := range want {
		if got := Command(path).advice().cancel; !strings.Contains(got, term) {
			t.Errorf("got %q, want advice with %q", got, term)
		}
	}
}
