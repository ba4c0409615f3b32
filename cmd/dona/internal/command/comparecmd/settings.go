package comparecmd

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/explore"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	"github.com/dodona-project/dodona/internal/spec/strict"
	"github.com/dodona-project/dodona/internal/text/yamldoc"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	maxFileSize = 4_000_000
	maxPaths    = 200
)

// settings combines the service file with the flags.
func (o *options) settings(a *cliapp.App) (*donav1.StartRolloutRequest, error) {
	spec := &donav1.StartRolloutRequest{}
	err := cmp.Or(
		checkFlag("--path", rehearse.CheckPath, o.paths...), checkFlag("--exclude", safepath.CheckPrefix, o.exclude...),
		checkFlag("--accept", comparison.CheckDifference, o.accepted...),
	)
	if err != nil {
		return nil, err
	}
	if err := explore.CheckMode(o.explore); err != nil {
		return nil, cliapp.Usagef("--explore %v", err)
	}
	if err := explore.CheckPages(o.pages); err != nil {
		return nil, cliapp.Usagef("--pages %v", err)
	}
	if o.file != "" {
		if err := o.readFile(a, spec); err != nil {
			return nil, err
		}
	}
	spec.RehearsePaths = append(spec.RehearsePaths, o.paths...)
	spec.RehearseExclude = append(spec.RehearseExclude, o.exclude...)
	spec.Accept = append(spec.Accept, o.accepted...)
	spec.Explore = cmp.Or(o.explore, spec.Explore)
	spec.ExplorePages = cmp.Or(o.pages, spec.ExplorePages)
	spec.Inspect = cmp.Or(o.inspect, spec.Inspect)
	for _, warning := range safepath.PrefixWarnings(spec.RehearseExclude) {
		a.Warnf("the exclusion %s", warning)
	}
	if err := explore.CheckLogin(spec); err != nil {
		return nil, cliapp.Configf("%s: rollout.explore_login %v", o.file, err)
	}
	return spec, nil
}

func checkFlag(name string, check func(string) error, values ...string) error {
	if len(values) > maxPaths {
		return cliapp.Usagef("%s can have at most %d values", name, maxPaths)
	}
	for _, text := range values {
		if err := check(text); err != nil {
			return cliapp.Usagef("%s %v; got %s", name, err, limits.Quote(text))
		}
	}
	return nil
}

func (o *options) readFile(a *cliapp.App, spec *donav1.StartRolloutRequest) error {
	text, err := a.ReadUnchecked(o.file, maxFileSize)
	if err != nil {
		return cliapp.Configf("%v", err)
	}
	documents, problem := yamldoc.ParseAll(text, yamldoc.NewBudget())
	if problem != nil {
		return cliapp.Configf("%s:%d:%d: %s", o.file, problem.Line, problem.Column, problem.Text)
	}
	documents = slices.DeleteFunc(documents, func(d *yaml.Node) bool {
		return o.service != "" && cmp.Or(child(d, "service"), &yaml.Node{}).Value != o.service
	})
	if len(documents) != 1 {
		return cliapp.Configf("%s must describe one service, or the one that --service names; found %d", o.file, len(documents))
	}
	section := child(documents[0], "rollout")
	if section == nil || yamldoc.IsNull(section) {
		a.Warnf("%s has no rollout section, so it has no effect", o.file)
		return nil
	}
	problems := strict.ReadNode(o.file, "rollout", section, func(v strict.Value) {
		v.NotEmpty("rehearse_exclude", "explore_login")
		v.Fields(rolloutFields(spec))
	})
	if len(problems) > 0 {
		return cliapp.Configf("%s", problems[0])
	}
	return nil
}

// child returns the value of a key, or nil.
func child(mapping *yaml.Node, key string) *yaml.Node {
	for pair := range slices.Chunk(mapping.Content, 2) {
		if mapping.Kind == yaml.MappingNode && pair[0].Value == key {
			return pair[1]
		}
	}
	return nil
}

// rolloutFields reads the settings of the rehearsal. Of the others, it checks only the spelling.
func rolloutFields(spec *donav1.StartRolloutRequest) strict.Fields {
	ignore := func(strict.Value) {}
	fields := strict.Fields{
		"analysis":         ignore,
		"rehearse_paths":   list(&spec.RehearsePaths, rehearse.CheckPath),
		"rehearse_exclude": list(&spec.RehearseExclude, safepath.CheckPrefix),
		"success_statuses": list(&spec.SuccessStatuses, checkStatus),
		"failure_statuses": list(&spec.FailureStatuses, checkStatus),
		"explore":          func(v strict.Value) { spec.Explore = explore.Modes()[max(v.Enum(explore.Modes()...), 0)] },
		"explore_login":    func(v strict.Value) { spec.ExploreLogin = readLogin(v) },
		"explore_pages":    func(v strict.Value) { v.Uint(&spec.ExplorePages, 0, explore.MaxPages) },
		"inspect": func(v strict.Value) {
			spec.Inspect = new(false)
			v.Bool(spec.Inspect)
		},
		"accept": func(v strict.Value) {
			v.Items(comparegate.MaxAccepted, func(_ int, item strict.Value) { spec.Accept = append(spec.Accept, rehearse.ReadAccepted(item)) })
		},
		"warmup": func(v strict.Value) {
			var d time.Duration
			v.Duration(&d, 0, limits.MaxStepSeconds*time.Second)
			spec.WarmupSeconds = uint32(d / time.Second)
		},
	}
	for _, s := range limits.RolloutSettings(spec) {
		if fields[s.Key] == nil {
			fields[s.Key] = ignore
		}
	}
	return fields
}

func readLogin(v strict.Value) *donav1.ExploreLogin {
	text := func(into *string) func(strict.Value) {
		return func(v strict.Value) { v.String(into, nil) }
	}
	login := &donav1.ExploreLogin{}
	if !rehearse.RejectPassword(v) {
		v.Fields(strict.Fields{"page": text(&login.Page), "user": text(&login.User), "header": text(&login.Header)})
	}
	return login
}

func list(into *[]string, check func(string) error) func(strict.Value) {
	return func(v strict.Value) {
		v.Items(maxPaths, func(_ int, item strict.Value) {
			var text string
			item.String(&text, check)
			*into = append(*into, text)
		})
	}
}

func checkStatus(text string) error {
	if _, valid := limits.ParseStatus(text); !valid {
		return errors.New("must be a status such as 404, 4xx or 400-403")
	}
	return nil
}
