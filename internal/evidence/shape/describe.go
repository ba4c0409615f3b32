package shape

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// The states of a field, apart from its types.
const (
	missing  = "missing"
	noItems  = "empty or missing"
	hasItems = "a list with items"
)

var states = slices.Concat(kindNames[:], typeNames[:], []string{missing, noItems, hasItems})

// IsValid reports whether a change that a caller has reported could come from this package.
func IsValid(c *donav1.ShapeChange) bool {
	hasName := c.GetField() == "" || classify.IsField(c.GetField())
	return hasName && slices.Contains(states, c.GetBefore()) && slices.Contains(states, c.GetAfter())
}

// Describe returns a sentence such as "items[].price is a string on v2; it is a number on v1".
func Describe(c *donav1.ShapeChange, newName, oldName string) string {
	const whole = "the response"
	if isEmptyList(c) {
		list := strings.TrimSuffix(c.GetField(), itemKey)
		return fmt.Sprintf("%s is an empty list on %s; it has items on %s", cmp.Or(list, whole), newName, oldName)
	}
	return fmt.Sprintf("%s is %s on %s; it is %s on %s", cmp.Or(c.GetField(), whole), c.GetAfter(), newName, c.GetBefore(), oldName)
}

// DescribeAll describes the first change, and names a few of the others.
func DescribeAll(changes []*donav1.ShapeChange, newName, oldName string) string {
	const maxNamed = 3
	text, others := Describe(changes[0], newName, oldName), changes[1:]
	separator := "; also changed: "
	for _, c := range others[:min(len(others), maxNamed)] {
		text += separator + cmp.Or(c.GetField(), "the response")
		separator = ", "
	}
	if len(others) > maxNamed {
		text += fmt.Sprintf(" and %d more", len(others)-maxNamed)
	}
	return text
}

func isEmptyList(c *donav1.ShapeChange) bool {
	return c.GetAfter() == missing && strings.HasSuffix(c.GetField(), itemKey)
}

// LacksData reports whether a version that is still loading its data could have the change.
func LacksData(c *donav1.ShapeChange) bool {
	return isEmptyList(c) || c.GetAfter() == nullType.String()
}

// RejectsForm reports whether a write returns a page, as it also does after a user's mistake.
func RejectsForm(c *donav1.ShapeChange) bool {
	return c.GetBefore() == Redirect.String() || c.GetBefore() == Empty.String()
}

// Symptom returns the first part of a change's Difference.
func Symptom(c *donav1.ShapeChange) string {
	if c.GetField() == "" {
		return classify.ChangedKind
	}
	return classify.ChangedField
}

// Difference is the name under which a change of a page or route can be accepted.
func Difference(c *donav1.ShapeChange, page string) string {
	return strings.TrimSpace(Symptom(c) + ":" + page + " " + c.GetField())
}

// IsAccepted reports whether a list covers a change, also under the name that it has without inspect.
func IsAccepted(accepted []string, c *donav1.ShapeChange, page string) bool {
	covers := func(s classify.Symptom) bool { return classify.Covers(accepted, s.String()+":"+page) }
	switch {
	case classify.Covers(accepted, Difference(c, page)):
		return true
	case isEmptyList(c), c.GetAfter() == Empty.String():
		return covers(classify.Empty)
	}
	return c.GetAfter() == hasItems && covers(classify.GraphQLError)
}
