package forward

import (
	"bytes"
	"encoding/base64"
	"strings"
)

const (
	maxClientName = 128
	maxSessionID  = 128
	maxUsername   = 1024 // if it has labels
)

// login authenticates an HTTP request. It returns the reason for rejecting it, if any.
func (c *client) login() (why string) {
	if c.s.Clients == nil && c.q.Login == nil {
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

// authenticate sets the client's name, session and labels from a username of the form NAME,
// followed by any of -session-ID and -KEY-VALUE. It returns the reason for rejecting the login, if any.
func (c *client) authenticate(user, password string) (why string) {
	clients := c.s.Clients
	if clients != nil && clients.Check(user, password) {
		c.name = user
		return ""
	}
	syntax := c.s.usernameSyntax()
	var name, rest string
	if clients == nil {
		_, rest = syntax.cut(user, "")
	} else if name, rest = syntax.cutClient(clients, user, password); name == "" {
		return "invalid client name or password"
	}
	o := syntax.parse(rest)
	sticky := o.hasSession && c.s.Sessions
	switch {
	case o.hasSession && !c.s.Sessions && clients != nil:
		return "session IDs in usernames are disabled by gateway.sessions"
	case sticky && (o.session == "" || len(o.session) > maxSessionID):
		return "the session ID must be 1 to 128 bytes"
	case len(o.labels) > 0 && len(user) > maxUsername:
		return "a username with labels must be at most 1024 bytes"
	}
	c.name, c.labels = strings.Clone(name), o.labels // a binding must not retain the header
	if sticky {
		c.session = strings.Clone(o.session) + c.labelSuffix() // one ID can have an exit in each country
	}
	return ""
}
