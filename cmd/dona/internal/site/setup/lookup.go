package setup

import (
	"fmt"
	"strings"
)

// Lookup returns the settings of one of this machine's sites.
func Lookup(service string) (Settings, error) {
	saved, err := loadState(&Machine{root: "/"})
	if err != nil {
		return Settings{}, err
	}
	if saved.serves(service) {
		return saved.find(service), nil
	}
	var others []string
	for _, site := range saved.serving() {
		others = append(others, site.Service)
	}
	if len(others) > 0 {
		return Settings{}, fmt.Errorf("this machine has no site %s, only %s; to add it, run dona setup %[1]s", service, strings.Join(others, ", "))
	}
	return Settings{}, fmt.Errorf("this machine has no sites; run this command on the server, after dona setup %s", service)
}

// Access returns the address of the site's host, and the directory of the site's own identity.
func (s Settings) Access() (host, identity string) {
	return s.hostAddress(grpcPort), identityDir(s.Service)
}

// ProxyListen returns the address at which this machine's proxy serves plain HTTP, or "" if it serves
// HTTPS on port 443.
func ProxyListen() (string, error) {
	saved, err := loadState(&Machine{root: "/"})
	if err != nil {
		return "", err
	}
	return saved.First.Listen, nil
}
