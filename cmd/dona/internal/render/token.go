package render

import donav1 "github.com/dodona-project/dodona/proto/dona/v1"

// APITokens is the table of API tokens.
func (s Style) APITokens(tokens []*donav1.ApiToken) []string {
	t := &table{}
	t.add("ID", "NAME", "ROLE", "SERVICES", "EXPIRES", "CREATED BY")
	for _, k := range tokens {
		role := dash(k.Role)
		if k.ServerFlags {
			role += "+server-flags"
		}
		t.add(Clean(k.Id), dash(k.Name), role, list(k.Services, "-"), when(k.ExpiresUnix), dash(k.CreatedBy))
	}
	return t.lines(s)
}

// Caller describes the credential in use.
func (s Style) Caller(c *donav1.Caller) []string {
	t := &table{}
	t.add("CALLER", "ROLES", "SERVICES")
	t.add(Clean(c.Actor), list(c.Roles, "-"), list(c.Services, "-"))
	return t.lines(s)
}
