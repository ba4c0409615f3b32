package client

import "time"

// SameConnection reports whether two clients share the connection to their first
// host.
func SameConnection(a, b *Client) bool { return a.hosts[0].conn == b.hosts[0].conn }

// CookieKey returns the key that signs sticky cookies, or "".
func CookieKey(s *Service) string { return string(s.CookieKey()) }

// UpstreamTimeout returns the timeout that the service's snapshot sets.
func UpstreamTimeout(s *Service) time.Duration { return s.Settings().Timeout }
