package forward

import (
	"bytes"
	"encoding/base64"
	"strings"
)

const (
	sessionSeparator = "-session-"
	maxSessionID     = 128
)

// login authenticates an HTTP request. It returns the reason for rejecting it, if any.
func (c *client) login() (why string) {
	if c.s.Clients == nil && !c.s.Sessions {
		return ""
	}
	user, password, why := parseBasic(c.q.Login)
	if why != "" && c.s.Clients != nil {
		return why
	}
	return c.authenticate(user, password)
}

func parseBasic(header []byte) (user, password, why string) {
	if header == nil {
		return "", "", "authentication required: send Proxy-Authorization"
	}
	scheme, value, _ := bytes.Cut(header, []byte(" "))
	if !strings.EqualFold(string(scheme), "basic") {
		return "", "", "only Basic authentication is supported"
	}
	text, err := base64.StdEncoding.DecodeString(string(bytes.Trim(value, " ")))
	if err != nil {
		return "", "", "Proxy-Authorization is not valid base64"
	}
	user, password, _ = strings.Cut(string(text), ":")
	return user, password, ""
}

// authenticate sets the client's name and session from a username of the form NAME or
// NAME-session-ID. It returns the reason for rejecting the login, if any.
func (c *client) authenticate(user, password string) (why string) {
	clients := c.s.Clients
	if clients != nil && clients.Check(user, password) {
		c.name = user
		return ""
	}
	name, session, named := strings.Cut(user, sessionSeparator)
	switch {
	case clients != nil && (!named || !clients.Check(name, password)):
		return "invalid client name or password"
	case clients != nil && !c.s.Sessions:
		return "session IDs in usernames are disabled by gateway.sessions"
	case !named || !c.s.Sessions:
		return ""
	case session == "" || len(session) > maxSessionID:
		return "the session ID must be 1 to 128 bytes"
	}
	if c.session = strings.Clone(session); clients != nil { // a binding must not retain the header
		c.name = strings.Clone(name)
	}
	return ""
}
