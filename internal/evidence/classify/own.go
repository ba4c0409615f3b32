package classify

import (
	"slices"
	"strings"
)

// An own difference is a failure that a user's check has named, as check:CHECK:NAME. Only the
// same string or its suite covers it, so it has no effect on the built-in checks or on another check.
const ownPrefix = "check:"

// SuiteSeparator follows the suite in a name.
const SuiteSeparator = " > "

// Commas separate the differences in a Kubernetes annotation.
var (
	escapeCheck = strings.NewReplacer(",", "%2C", ":", "%3A")
	escapeName  = strings.NewReplacer(",", "%2C")
)

// Own returns the difference for a name that a check has returned.
func Own(check, name string) string {
	return ownPrefix + escapeCheck.Replace(check) + ":" + escapeName.Replace(strings.TrimSpace(name))
}

// OwnName returns the name in an own difference, or "" if difference is not a valid one.
func OwnName(difference string) string {
	rest, hasPrefix := strings.CutPrefix(difference, ownPrefix)
	check, name, _ := strings.Cut(rest, ":")
	if !hasPrefix || check == "" {
		return ""
	}
	return name
}

// Unescaped returns the name in an own difference as its check spells it.
func Unescaped(difference string) string { return strings.ReplaceAll(OwnName(difference), "%2C", ",") }

// List joins differences for people, with each own name as its check spells it.
func List(differences []string) string {
	texts := make([]string, len(differences))
	for i, difference := range differences {
		texts[i] = strings.TrimSuffix(difference, OwnName(difference)) + Unescaped(difference)
	}
	return strings.Join(texts, ", ")
}

// Canonical escapes a difference that a person has copied from a check's output.
func Canonical(difference string) string {
	name := OwnName(difference)
	if name == "" {
		return difference
	}
	return strings.TrimSuffix(difference, name) + escapeName.Replace(strings.TrimSpace(name))
}

// coversOwn reports whether an accepted entry is an own difference, or a suite that contains it.
func coversOwn(entry, difference string) bool {
	rest, found := strings.CutPrefix(difference, entry)
	return found && (rest == "" || strings.HasPrefix(rest, SuiteSeparator))
}

// TooManyToList reports whether a command should accept a rollback's differences without naming them.
// That covers every name of a check, but only one built-in symptom.
func TooManyToList(differences []string) bool {
	const readable = 3
	return len(differences) > readable && len(WithoutOwn(differences)) == 0
}

// IsOwn reports whether a difference is an own one.
func IsOwn(difference string) bool { return OwnName(difference) != "" }

// IsOwnOf reports whether a difference is an own one of this check.
func IsOwnOf(check, difference string) bool {
	return IsOwn(difference) && strings.HasPrefix(difference, Own(check, ""))
}

// OnlyOwn returns the own differences of a list.
func OnlyOwn(differences []string) []string {
	return slices.DeleteFunc(slices.Clone(differences), func(name string) bool { return !IsOwn(name) })
}

// WithoutOwn returns the built-in differences of a list.
func WithoutOwn(differences []string) []string {
	return slices.DeleteFunc(slices.Clone(differences), IsOwn)
}

// NamesPage reports whether a difference is limited to a part of a service, as SYMPTOM:ROUTE is.
func NamesPage(difference string) bool {
	_, page, _ := strings.Cut(difference, ":")
	_, path, hasPath := strings.Cut(page, "/")
	return hasPath && "/"+path != AnyBelow
}
