package safepath

import (
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// secretKeys name a query parameter that may be valid only once.
var secretKeys = []string{"auth", "code", "key", "nonce", "otp", "secret", "sig", "signature", "state", "ticket"}

// readingActions are the values of a parameter named action that only select a view.
var readingActions = []string{"browse", "detail", "details", "display", "history", "index", "list", "search", "show", "view"}

// restraintKeys name a query parameter without which a request may do more, or take longer.
var restraintKeys = []string{
	"action", "check", "count", "dry", "dryrun", "first", "limit", "max", "noop", "peek", "per", "preview", "readonly", "simulate",
	"size", "take", "test", "timeout", "top", "validate", "wait",
}

// cacheBuster matches the time in milliseconds that a script adds to a URL to bypass caches.
var cacheBuster = regexp.MustCompile(`^(_=)?\d{13}$`)

// WithoutCacheBuster returns the parameters of a query that mean something to the application.
func WithoutCacheBuster(rawQuery string) string {
	if rawQuery == "" {
		return ""
	}
	return strings.Join(slices.DeleteFunc(strings.Split(rawQuery, "&"), cacheBuster.MatchString), "&")
}

// SafeQuery is Safe for a query string.
func SafeQuery(rawQuery string) bool {
	values, err := url.ParseQuery(WithoutCacheBuster(rawQuery))
	if err != nil {
		return false
	}
	for key, list := range values {
		if hasWord(key, secretKeys) || unsafeText(key) || slices.ContainsFunc(list, unsafeText) {
			return false
		}
		if hasWord(key, []string{"action"}) && slices.ContainsFunc(list, mayAct) {
			return false
		}
	}
	return true
}

func mayAct(action string) bool { return !slices.Contains(readingActions, strings.ToLower(action)) }

// MayOmitQuery reports whether a request with a safe query is also safe without it.
func MayOmitQuery(rawQuery string) bool {
	values, err := url.ParseQuery(rawQuery)
	for key := range values {
		if hasWord(key, restraintKeys) {
			return false
		}
	}
	return err == nil
}

func hasWord(text string, list []string) bool {
	return slices.ContainsFunc(words(text), func(word string) bool { return slices.Contains(list, word) })
}

// WithoutSecrets replaces the values in a URL's query that may be keys or tokens with "*".
func WithoutSecrets(requestURI string) string {
	urlPath, query, found := strings.Cut(requestURI, "?")
	if !found {
		return requestURI
	}
	parameters := strings.Split(query, "&")
	for i, parameter := range parameters {
		key, value, hasValue := strings.Cut(parameter, "=")
		namesSecret := hasWord(key, secretKeys) || namesAction(key) || strings.Contains(strings.ToLower(key), "pass")
		switch {
		case hasToken(key):
			parameters[i] = "*"
		case hasValue && (namesSecret || hasToken(value)):
			parameters[i] = key + "=*"
		}
	}
	return urlPath + "?" + strings.Join(parameters, "&")
}
