package forward

import (
	"bytes"
	"hash/maphash"
	"slices"
)

// Endings of the headers that identify an account or a session to a site.
var credentialHeaders = []string{"cookie", "authorization", "-token", "-key", "apikey"}

// These end like credentials, but are new in each request.
var uniqueHeaders = []string{"idempotency-key", "websocket-key"}

// Query parameters with an account's key, without "_" and "-". Other names that end in "token" are
// often cursors, which would make every page a new account.
var credentialParameters = []string{
	"key", "apikey", "appkey", "accesskey", "authkey", "subscriptionkey", "appid", "clientid",
	"token", "accesstoken", "apitoken", "authtoken", "privatetoken",
}

// hashCredential returns an even number, because the hashes of clients are odd.
func hashCredential(value []byte) uint64 { return maphash.Bytes(pageSeed, value) &^ 1 }

func isCredentialHeader(name []byte) bool {
	endsWith := func(suffix string) bool {
		start := len(name) - len(suffix)
		return start >= 0 && name[len(name)-1]|0x20 == suffix[len(suffix)-1] && bytes.EqualFold(name[start:], []byte(suffix))
	}
	return slices.ContainsFunc(credentialHeaders, endsWith) && !slices.ContainsFunc(uniqueHeaders, endsWith)
}

// queryCredentials hashes the keys in a request's path and query. It is 0 if there are none.
func queryCredentials(path []byte) (hash uint64) {
	_, query, _ := bytes.Cut(path, []byte("?"))
	for parameter := range bytes.SplitSeq(query, []byte("&")) {
		if name, value, ok := bytes.Cut(parameter, []byte("=")); ok && isCredentialParameter(name) {
			hash += hashCredential(value)
		}
	}
	return hash
}

func isCredentialParameter(name []byte) bool {
	var stack [24]byte
	letters := stack[:0]
	for _, c := range name[:min(len(name), len(stack))] {
		if c != '_' && c != '-' {
			letters = append(letters, c|0x20)
		}
	}
	return slices.Contains(credentialParameters, string(letters))
}
