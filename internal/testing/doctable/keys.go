package doctable

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/spec/strict"
)

// A Key is a row in the table of a file's keys.
type Key struct {
	Path    string // such as check.targets[].url
	Default any    // a string is Markdown; other values are shown as code
	Help    string
}

var allowedKeys = regexp.MustCompile(`no such key: is not a setting \(allowed: ([^)]*)\)`)

// KeysOf returns the path of every key that a strict parser accepts. It finds them by parsing an
// unknown key at each level, because the error lists the known ones.
func KeysOf(parse func(yaml string) error) []string {
	var walk func(before, after string) []string
	walk = func(before, after string) (paths []string) {
		match := allowedKeys.FindStringSubmatch(fmt.Sprint(parse(before + "{no such key: 1}" + after)))
		if match == nil {
			return nil
		}
		for key := range strings.SplitSeq(match[1], ", ") {
			inMapping := walk(before+"{"+key+": ", "}"+after)
			inList := walk(before+"{"+key+": [", "]}"+after)
			for _, path := range inMapping {
				paths = append(paths, key+"."+path)
			}
			for _, path := range inList {
				paths = append(paths, key+"[]."+path)
			}
			if len(inMapping)+len(inList) == 0 {
				paths = append(paths, key)
			}
		}
		return paths
	}
	return walk("", "")
}

// OfKeys returns the table of the keys under a prefix. It fails the test unless they are exactly
// the accepted paths with that prefix.
func OfKeys(t *testing.T, accepted []string, prefix string, keys []Key) Table {
	t.Helper()
	table := Table{{"Key", "Default", "Description"}}
	for _, key := range keys {
		if !slices.Contains(accepted, prefix+key.Path) {
			t.Errorf("the parser does not accept the key %s%s", prefix, key.Path)
		}
		table = append(table, []string{Code(key.Path), formatDefault(key.Default), key.Help})
	}
	for _, path := range accepted {
		rest, found := strings.CutPrefix(path, prefix)
		if found && !slices.ContainsFunc(keys, func(key Key) bool { return key.Path == rest }) {
			t.Errorf("the key %s has no description", path)
		}
	}
	return table
}

func formatDefault(value any) string {
	switch value := value.(type) {
	case string:
		return value
	case time.Duration:
		return Code(strict.Short(value))
	}
	return Code(fmt.Sprint(value))
}
