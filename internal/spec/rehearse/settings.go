// Package rehearse reads the rollout settings that concern a rehearsal, in the same way for the host
// and for dona compare. It also defines the rehearsal's check, and what the host reads from its result.
package rehearse

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
	"github.com/dodona-project/dodona/internal/spec/explore"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// Input returns what the rehearsal gets for a rollout's settings, except for their statuses.
func Input(spec *donav1.StartRolloutRequest, pages []*donav1.Page, accepted []string) *pluginv1.Rehearsal {
	in := &pluginv1.Rehearsal{
		Pages: pages, Exclude: spec.RehearseExclude, Accepted: accepted, WarmupSeconds: spec.WarmupSeconds,
		Explore: spec.Explore, ExplorePages: spec.ExplorePages, Inspect: spec.GetInspect(),
	}
	if spec.MaxLatencyMs > 0 || spec.MaxLatencyRatio > 0 { // an explicit limit replaces the comparison
		in.Accepted = append(in.Accepted, classify.Slow.String())
	}
	if spec.ExploreLogin != nil {
		in.Login, in.LoginPaths = spec.ExploreLogin, spec.RehearsePaths
	}
	return in
}

// RequiresBrowser reports whether a rehearsal cannot run without a browser. A login form requires one,
// but is no request to follow links.
func RequiresBrowser(in *pluginv1.Rehearsal) bool {
	return in.GetExplore() == explore.Browser || in.GetLogin().GetPage() != ""
}

// CheckPath validates an entry of rehearse_paths.
func CheckPath(text string) error {
	if _, err := safepath.ParseURL(text); err != nil {
		return err
	}
	if strings.HasSuffix(text, "*") {
		return errors.New("must name one page, without a wildcard")
	}
	return nil
}

// A Value is a part of a service file, such as a strict.Value.
type Value interface {
	Node() *yaml.Node
	IsMapping() bool
	String(into *string, check func(string) error)
	Refuse(format string, args ...any)
}

// ReadAccepted reads an entry of accept, also "not-found: GET /old", which YAML parses as a mapping.
func ReadAccepted(v Value) (entry string) {
	read := func(written string) error {
		symptom, route, _ := strings.Cut(written, ":")
		entry = strings.TrimSpace(symptom) + ":" + strings.Join(strings.Fields(route), " ")
		if err := comparison.CheckEntry(entry); err != nil {
			return fmt.Errorf("%w; got %+.64q", err, written)
		}
		return nil
	}
	pair := v.Node().Content
	isPair := v.IsMapping() && len(pair) == 2 && pair[1].Kind == yaml.ScalarNode
	if !isPair {
		v.String(new(string), read)
	} else if err := read(pair[0].Value + ":" + pair[1].Value); err != nil {
		v.Refuse("%v", err)
	}
	return entry
}

// RejectPassword reports whether explore_login has a password, and then explains where it belongs.
func RejectPassword(login Value) bool {
	for pair := range slices.Chunk(login.Node().Content, 2) {
		if login.IsMapping() && pair[0].Value == "password" {
			login.Refuse("must not have the password: a host reads plugins.analysis.dona-rehearsal.secrets.SERVICE, and dona compare reads DONA_LOGIN_SECRET")
			return true
		}
	}
	return false
}
