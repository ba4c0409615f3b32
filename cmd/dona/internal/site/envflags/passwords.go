package envflags

import (
	"net/url"
	"regexp"
	"strings"
)

// password matches in a URL, in its query, and in a connection string.
var password = regexp.MustCompile(`(?i)://[^:/@\s]*:([^/\s]+|[^@\s]+)@|\b(?:password|pwd)=([^&;\s]+)`)

// Passwords returns the passwords in a setting's value, in each form in which a program may print them.
// Some may be empty.
func Passwords(value string) (found []string) {
	for _, match := range password.FindAllStringSubmatch(value, -1) {
		written := strings.Join(match[1:], "") // only one group has matched
		first, _, _ := strings.Cut(written, "@")
		decoded, _ := url.PathUnescape(written) // empty if it is not encoded
		found = append(found, written, first, decoded)
	}
	return found
}
