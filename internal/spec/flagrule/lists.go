package flagrule

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// MaxListValues limits a long list: the values of an in or not_in condition.
	MaxListValues = 100_000

	// shortList is match.MaxValues, the limit of basic rules and of the other operators.
	shortList = 1_000

	// summaryMark starts the value that Abridge puts in place of the omitted ones. It is
	// invalid UTF-8, so no stored value has it.
	summaryMark = "\xff"
)

// IsLong reports whether a condition has more values than a basic rule accepts.
func IsLong(c *donav1.Condition) bool { return len(c.GetValues()) > shortList }

// Abridge prepares a flag for display. If it has long lists, the result is a copy in which
// each formats as its first values, its length and a hash. That text does not parse and
// the copy does not encode, so neither can replace the flag by mistake.
func Abridge(f *donav1.FlagRule) *donav1.FlagRule {
	if !slices.ContainsFunc(AllConditions(f), IsLong) {
		return f
	}
	f = proto.CloneOf(f)
	for _, c := range AllConditions(f) {
		if IsLong(c) {
			hash := sha256.Sum256([]byte(strings.Join(c.Values, summaryMark)))
			c.Values = append(c.Values[:3:3], fmt.Sprintf("%s... (%d values, sha256 %.4x)", summaryMark, len(c.Values), hash))
		}
	}
	return f
}

// ResolveFiles returns a rule, or conditions, with "in VALUES" in place of each "in_file
// PATH", and likewise for not_in_file. Only the CLI calls it; [Parse] rejects these
// operators. Text without them is returned as it is, even if it is invalid.
func ResolveFiles(text string, read func(path string) ([]string, error)) (string, error) {
	var found bool
	s := scanner{rest: strings.TrimSpace(text), read: func(path string) ([]string, error) {
		found = true
		return read(path)
	}}
	conditions := s.conditions(ruleForm)
	if found {
		return strings.TrimSpace(FormatConditions(conditions...) + " " + s.rest), s.err
	}
	return text, nil
}

// fileValues consumes the path after in_file.
func (s *scanner) fileValues() []string {
	path := s.word("")
	if path == "" || s.read == nil {
		s.fail("in_file requires a path and the dona command, which reads the file; elsewhere, list the values (in a,b)")
		return nil
	}
	values, err := s.read(path)
	if err != nil {
		s.fail("%w", err)
	}
	return values
}
