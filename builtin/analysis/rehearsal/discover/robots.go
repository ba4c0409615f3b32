package discover

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"
)

// MaxRobots is how much of a robots.txt is read, in bytes.
const MaxRobots = 512 << 10

// Robots has the rules of a robots.txt for one crawler, as RFC 9309 defines them. The zero value
// allows everything.
type Robots struct {
	Sitemaps []string
	rules    []rule
}

type rule struct {
	parts    []string // the text between the wildcards
	anchored bool     // it ends with $
	length   int
	allow    bool
}

// DenyAll returns the rules for a site whose robots.txt is unavailable.
func DenyAll() *Robots { return &Robots{rules: []rule{newRule("/", false)}} }

// ParseRobots selects the groups that name an agent, or else those for "*". It ignores invalid lines.
func ParseRobots(content, agent string) *Robots {
	var robots Robots
	var own, general []rule
	hasOwn := false
	isOwn, isGeneral := false, true // rules before the first group apply to every crawler
	inRules := true
	isLineEnd := func(c rune) bool { return c == '\n' || c == '\r' }
	for line := range strings.FieldsFuncSeq(strings.TrimPrefix(content, "\ufeff"), isLineEnd) {
		line, _, _ = strings.Cut(line, "#")
		key, value, _ := strings.Cut(line, ":")
		key, value = strings.ToLower(strings.TrimSpace(key)), strings.TrimSpace(value)
		switch key {
		case "sitemap":
			robots.Sitemaps = append(robots.Sitemaps, value)
		case "user-agent":
			if inRules {
				isOwn, isGeneral, inRules = false, false, false
			}
			isGeneral = isGeneral || value == "*"
			isOwn = isOwn || namesAgent(value, agent)
			hasOwn = hasOwn || isOwn
		case "allow", "disallow":
			inRules = true
			if value != "" && isOwn {
				own = append(own, newRule(value, key == "allow"))
			}
			if value != "" && isGeneral {
				general = append(general, newRule(value, key == "allow"))
			}
		}
	}
	robots.rules = general
	if hasOwn {
		robots.rules = own
	}
	return &robots
}

// namesAgent also accepts the start of the name, such as "dodona".
func namesAgent(value, agent string) bool {
	product, _, _ := strings.Cut(strings.ToLower(value), "/")
	return product != "" && strings.HasPrefix(agent, product)
}

func newRule(pattern string, allow bool) rule {
	if pattern[0] != '/' && pattern[0] != '*' {
		pattern = "/" + pattern
	}
	r := rule{allow: allow}
	if pattern, r.anchored = strings.CutSuffix(pattern, "$"); r.anchored {
		r.length++
	}
	for part := range strings.SplitSeq(pattern, "*") {
		r.parts = append(r.parts, normalizeEscapes(part))
	}
	r.length += len(strings.Join(r.parts, "*"))
	return r
}

// Allows applies the longest rule that matches. Allow wins a tie.
func (b *Robots) Allows(u *url.URL) bool {
	if len(b.rules) == 0 {
		return true
	}
	target := normalizeEscapes(u.RequestURI())
	best := rule{allow: true}
	for _, r := range b.rules {
		takesPrecedence := r.length > best.length || r.length == best.length && r.allow
		if takesPrecedence && r.matches(target) {
			best = r
		}
	}
	return best.allow
}

func (r rule) matches(target string) bool {
	rest, found := strings.CutPrefix(target, r.parts[0])
	for i := 1; found && i < len(r.parts); i++ {
		if r.anchored && i == len(r.parts)-1 {
			return strings.HasSuffix(rest, r.parts[i])
		}
		_, rest, found = strings.Cut(rest, r.parts[i])
	}
	return found && (!r.anchored || rest == "")
}

// normalizeEscapes decodes every escape, except those of the characters that structure a URL.
func normalizeEscapes(text string) string {
	var normal []byte
	for i := 0; i < len(text); i++ {
		if text[i] != '%' || i+2 >= len(text) {
			normal = append(normal, text[i])
			continue
		}
		code, err := strconv.ParseUint(text[i+1:i+3], 16, 8)
		switch {
		case err != nil:
			normal = append(normal, '%')
			continue
		case strings.IndexByte("/?&=%", byte(code)) >= 0:
			normal = fmt.Appendf(normal, "%%%02X", code)
		default:
			normal = append(normal, byte(code))
		}
		i += 2
	}
	return string(normal)
}
