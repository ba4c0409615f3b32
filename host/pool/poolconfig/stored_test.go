package poolconfig

import (
	"strings"
	"testing"
)

func TestOnlyAStoredDocumentMayHaveAReplacementCharacter(t *testing.T) {
	const text = "cluster: {id: east} # K\ufffdln\n"
	if _, err := Parse("f", text); err == nil || !strings.Contains(err.Error(), "f:1:24: is not valid YAML: invalid UTF-8") {
		t.Errorf("a new document: %v", err)
	}
	if _, err := ParseStored("f", text); err != nil {
		t.Errorf("a stored document: %v", err)
	}
}

// Hosts have accepted and stored these forms, which a strict parser of YAML 1.2 rejects.
func TestAStoredDocumentMayHaveLenientYAML(t *testing.T) {
	for _, text := range []string{
		"cluster:\n  id: \"east\"# no space before this comment\n",
		"cluster: {id: east}\nx-note: &note {ends: with-a-colon:}\n",
	} {
		if _, err := ParseStored("f", text); err != nil {
			t.Errorf("%q: %v", text, err)
		}
	}
}
