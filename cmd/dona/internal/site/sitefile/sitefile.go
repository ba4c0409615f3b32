// Package sitefile reads and writes the file of dona proxy --sites, which dona setup generates.
// Each line has a host name, and optionally the service that gets its requests.
package sitefile

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"golang.org/x/net/idna"

	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/text/textfile"
)

const (
	// Removed stands in place of a service for a name that is no longer served.
	Removed = "-"
	// MaxNames limits a file.
	MaxNames = 1000
)

// Sites maps host names to services. An empty service leaves the choice to the proxy's other settings.
type Sites map[string]string

// Domain validates a name, and returns the form that clients send.
func Domain(name string) (string, error) {
	profile := idna.New(idna.MapForLookup(), idna.BidiRule(), idna.VerifyDNSLength(true))
	ascii, err := profile.ToASCII(strings.TrimSuffix(name, "."))
	hasParent := strings.Contains(ascii, ".") && !strings.HasSuffix(ascii, ".")
	if err != nil || !hasParent || net.ParseIP(ascii) != nil {
		return "", fmt.Errorf("must be a DNS name such as example.com, without a scheme, port or wildcard, got %q", name)
	}
	return ascii, nil
}

// Read parses a file. Its errors include the path.
func Read(path string) (Sites, error) {
	data, err := textfile.Read(path)
	if err != nil {
		return nil, err
	}
	sites := Sites{}
	for i, line := range strings.Split(string(data), "\n") {
		line, _, _ = strings.Cut(line, "#")
		if err := sites.add(strings.Fields(line)); err != nil {
			return nil, fmt.Errorf("%s:%d: %w", path, i+1, err)
		}
	}
	return sites, nil
}

func (s Sites) add(fields []string) error {
	switch {
	case len(fields) == 0:
		return nil
	case len(fields) > 2:
		return fmt.Errorf("expected NAME or NAME SERVICE, got %d words", len(fields))
	case len(s) == MaxNames:
		return fmt.Errorf("the limit is %d names", MaxNames)
	}
	name, err := Domain(fields[0])
	if err != nil {
		return fmt.Errorf("the name %w", err)
	}
	if _, repeated := s[name]; repeated {
		return fmt.Errorf("%s is listed twice", name)
	}
	s[name] = strings.Join(fields[1:], "")
	if err := limits.Service(s[name]); err != nil && s[name] != "" && s[name] != Removed {
		return fmt.Errorf("the service %w", err)
	}
	return nil
}

// String returns the lines of a file.
func (s Sites) String() string {
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(s)) {
		text.WriteString(strings.TrimSpace(name+" "+s[name]) + "\n")
	}
	return text.String()
}
