package classify

import (
	"slices"
	"strings"
)

// AnyBelow ends a path that also stands for everything below it. No result of Route contains it.
const AnyBelow = "/**"

// Covers reports whether a list of accepted differences includes one, which is SYMPTOM or
// SYMPTOM:PAGE. An entry may also omit the method, or end in AnyBelow. A route includes its pages,
// and matches its private name. A prefix cannot match the private names of the routes below it.
// A page includes its fields. An own difference must be listed as it is.
func Covers(accepted []string, difference string) bool {
	if IsOwn(difference) {
		return slices.ContainsFunc(accepted, func(entry string) bool { return coversOwn(entry, difference) })
	}
	symptom, page, _ := strings.Cut(difference, ":")
	return slices.ContainsFunc(accepted, func(entry string) bool {
		acceptedSymptom, pattern, hasPattern := strings.Cut(entry, ":")
		return acceptedSymptom == symptom && (!hasPattern || matches(pattern, page))
	})
}

// Uncovered returns the differences that a list does not cover.
func Uncovered(accepted, differences []string) []string {
	return slices.DeleteFunc(slices.Clone(differences), func(name string) bool { return Covers(accepted, name) })
}

func matches(pattern, page string) bool {
	page, field := SplitField(page)
	pattern, requiredField := SplitField(pattern)
	if requiredField != "" && !sameField(requiredField, field) {
		return false
	}
	route, query := SplitPage(page)
	pattern, requiredQuery := SplitPage(pattern)
	if route == "" || requiredQuery != "" && requiredQuery != query {
		return false
	}
	if method, _, found := strings.Cut(route, " /"); found && strings.HasPrefix(pattern, "/") {
		pattern = method + " " + pattern
	}
	pattern, isPrefix := strings.CutSuffix(pattern, AnyBelow)
	return isPrefix && strings.HasPrefix(route, pattern+"/") || RouteHash(pattern) == RouteHash(route)
}
