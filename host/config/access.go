package config

import (
	"fmt"
	"regexp"
	"strings"
)

var allowedHost = regexp.MustCompile(`^[a-z0-9._-]+$`)

// accessSettings control which callers the API accepts.
func accessSettings() []Setting {
	return []Setting{
		{Key: "identity.roles_file", Flag: "identity-roles-file", Default: "", path: true,
			Help: "YAML file that maps SPIFFE IDs to roles; read at startup",
			set:  text(func(c *Config) *string { return &c.RolesFile })},
		{Key: "http.allowed_hosts", Flag: "http-allowed-hosts", Default: "", list: true,
			Help: "comma-separated names, such as that of a reverse proxy, to accept in the Origin header and in the Host header of plain HTTP requests",
			set: func(c *Config, v string) error {
				c.AllowedHosts = nil
				for name := range strings.FieldsSeq(strings.ToLower(strings.ReplaceAll(v, ",", " "))) {
					if !allowedHost.MatchString(name) {
						return fmt.Errorf("must list DNS names or IPv4 addresses without a scheme or port, got %q", short(name))
					}
					c.AllowedHosts = append(c.AllowedHosts, name)
				}
				return nil
			}},
	}
}
