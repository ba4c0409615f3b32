package reqkind

import (
	"net/http"
	"slices"
	"strings"
)

// credentialWords occur in the names of the headers and query parameters that identify a user or grant access.
var credentialWords = []string{
	"auth", "token", "key", "sess", "secret", "pass", "jwt", "sig", "cert", "assertion",
	"user", "mail", "account", "principal", "identity", "tenant", "role",
}

// ownCookiePrefix starts the names of Dodona's cookies, which mean nothing to the application.
const ownCookiePrefix = "dona_"

// MayHaveCredentials reports whether an application could tell who has sent a request. Any of its
// cookies may be a session.
func MayHaveCredentials(req *http.Request) bool {
	for name := range req.Header {
		if name != "User-Agent" && !strings.HasPrefix(name, "Sec-") && namesCredential(name) {
			return true
		}
	}
	for parameter := range strings.SplitSeq(req.URL.RawQuery, "&") {
		if name, _, _ := strings.Cut(parameter, "="); namesCredential(name) {
			return true
		}
	}
	// Request.Cookies would skip those that it finds malformed.
	for cookie := range strings.SplitSeq(strings.Join(req.Header["Cookie"], ";"), ";") {
		if pair := strings.TrimSpace(cookie); pair != "" && !strings.HasPrefix(pair, ownCookiePrefix) {
			return true
		}
	}
	return false
}

func namesCredential(name string) bool {
	name = strings.ToLower(name)
	return slices.ContainsFunc(credentialWords, func(word string) bool { return strings.Contains(name, word) })
}
