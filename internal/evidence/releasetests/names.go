package releasetests

import (
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"unicode"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Separator stands between the suite and the test in a name.
const Separator = classify.SuiteSeparator

// Name returns "SUITE > NAME", by which a test is shown and accepted.
func Name(test *donav1.TestCase) string {
	if test.GetSuite() == "" {
		return test.GetName()
	}
	return test.GetSuite() + Separator + test.GetName()
}

// Names returns the Name of each test.
func Names(tests []*donav1.TestCase) []string {
	names := make([]string, len(tests))
	for i, test := range tests {
		names[i] = Name(test)
	}
	return names
}

// OnlyTests reports whether a rollout has differences, and each is one of its own tests. The
// command that accepts them needs no names.
func OnlyTests(st *donav1.RolloutStatus) bool {
	at := slices.IndexFunc(st.GetAnalysis(), func(check *donav1.AnalysisResult) bool { return check.GetProvider() == Provider })
	isOther := func(difference string) bool { return !classify.IsOwnOf(st.Analysis[at].Name, difference) }
	return at >= 0 && len(st.Differences) > 0 && !slices.ContainsFunc(st.Differences, isOther)
}

// cleanName returns one printable line. A name beyond the limit ends in a checksum, which keeps it
// apart from others with the same start.
func cleanName(name string, limit int) string {
	name = strings.Join(strings.FieldsFunc(strings.ToValidUTF8(name, "?"), isBlank), " ")
	if len(name) <= limit {
		return name
	}
	suffix := fmt.Sprintf("...%08x", crc32.ChecksumIEEE([]byte(name)))
	return cut(name, limit-len(suffix)) + suffix
}

func isBlank(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }

func isName(name string, limit int) bool { return name == cleanName(name, limit) }

// cleanMessage keeps line breaks, and removes what could control a terminal.
func cleanMessage(message string) string {
	message = strings.Map(func(r rune) rune {
		switch {
		case r == '\n' || unicode.IsPrint(r):
			return r
		case r != '\r' && unicode.IsSpace(r):
			return ' '
		}
		return -1
	}, message)
	return strings.TrimSpace(cut(strings.TrimSpace(message), MaxMessageBytes))
}

// cut returns at most limit bytes, without a partial character.
func cut(text string, limit int) string {
	return strings.ToValidUTF8(text[:min(len(text), limit)], "")
}
