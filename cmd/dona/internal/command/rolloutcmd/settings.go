package rolloutcmd

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
	"github.com/dodona-project/dodona/internal/spec/explore"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// settingFlags are the flags of limits.RolloutSettings.
type settingFlags struct {
	set    *pflag.FlagSet
	values map[string]any // by flag name: a pointer to the parsed value
}

func (f *settingFlags) add(fl *pflag.FlagSet) {
	f.set, f.values = fl, map[string]any{}
	for _, s := range limits.RolloutSettings(&donav1.StartRolloutRequest{}) {
		if s.Flag == "" {
			continue
		}
		s.Usage = usageWithLimit(s)
		f.values[s.Flag] = defineFlag(fl, s)
		// The help shows the host's default, unless it depends on other settings.
		if s.Default != "" && !strings.Contains(s.Usage, " (default") {
			flag := fl.Lookup(s.Flag)
			if err := flag.Value.Set(s.Default); err != nil {
				panic(err)
			}
			flag.DefValue = flag.Value.String()
		}
	}
}

// usageWithLimit returns the help text of a setting, with its limit before any default.
func usageWithLimit(s limits.RolloutSetting) string {
	var limit string
	switch {
	case s.Max == 0:
	case s.Unit != 0:
		limit = fmt.Sprintf("; at most %gh", (time.Duration(s.Max) * s.Unit).Hours())
	case s.Min != 0:
		limit = fmt.Sprintf("; %g to %g", s.Min, s.Max)
	case reflect.TypeOf(s.Value).Elem().Kind() == reflect.Slice:
		limit = fmt.Sprintf("; up to %.0f values", s.Max)
	default:
		limit = fmt.Sprintf("; at most %.0f", s.Max)
	}
	text, _, _ := strings.Cut(s.Usage, " (default")
	return text + limit + s.Usage[len(text):]
}

func defineFlag(fl *pflag.FlagSet, s limits.RolloutSetting) any {
	switch s.Value.(type) {
	case *bool, **bool:
		return fl.Bool(s.Flag, false, s.Usage)
	case *float64:
		return fl.Float64(s.Flag, 0, s.Usage)
	case *[]string:
		return fl.StringSlice(s.Flag, nil, s.Usage)
	case *[]*donav1.Route:
		return fl.StringArray(s.Flag, nil, s.Usage)
	case *uint32, **uint32:
		if s.Unit != 0 {
			return fl.Duration(s.Flag, 0, s.Usage)
		} else if s.Key != "max_error" && s.Key != "min_capacity" {
			return fl.Uint32(s.Flag, 0, s.Usage)
		}
	}
	return fl.String(s.Flag, "", s.Usage) // parse reads it
}

// store copies the value of a flag to the field of its setting.
func store(s limits.RolloutSetting, value any) error {
	switch v := value.(type) {
	case *time.Duration:
		n, err := cliapp.WholeUnits(*v, s.Unit)
		if _, optional := s.Value.(**uint32); err != nil && (!optional || *v != 0) {
			return err
		}
		value = &n
	case *float64:
		if *v == 0 { // the host would treat it as unset
			return errors.New("must not be 0")
		}
	}
	switch optional := s.Value.(type) {
	case **uint32:
		*optional = value.(*uint32)
	case **bool:
		*optional = value.(*bool)
	default:
		reflect.ValueOf(s.Value).Elem().Set(reflect.ValueOf(value).Elem())
	}
	return nil
}

// parse returns a request with only the flags that the user passed. The host adds the rest.
func (f *settingFlags) parse(a *cliapp.App, queries *queryFlags) (r *donav1.StartRolloutRequest, err error) {
	r = limits.Override(&donav1.StartRolloutRequest{})
	for _, s := range limits.RolloutSettings(r) {
		if !f.set.Changed(s.Flag) {
			continue
		}
		limits.Override(r, s.Field)
		text := f.set.Lookup(s.Flag).Value.String()
		switch s.Key {
		case "steps":
			if r.Schedule, err = parseSteps(text); err != nil {
				return nil, err
			}
		case "gate":
			r.Gate = text
			if !slices.Contains(s.Choices, text) {
				err = fmt.Errorf("must be %s, got %s", strings.Join(s.Choices, " or "), limits.Quote(text))
			}
		case "explore":
			r.Explore, err = text, explore.CheckMode(text)
		case "max_error":
			var points uint32
			points, err = cliapp.ParseBasisPoints(text)
			r.MaxErrorPercent, r.MaxErrorFraction = points/100, points%100
		case "min_capacity":
			var points uint32
			if points, err = cliapp.ParseBasisPoints(text); err != nil || points%100 != 0 {
				err = fmt.Errorf("must be a whole percentage between 0 and 100, got %s", limits.Quote(text))
			}
			r.MinCapacityPercent = new(points / 100)
		case "routes":
			for _, text := range *f.values[s.Flag].(*[]string) {
				route, invalid := limits.ParseRoute(text)
				r.Routes, err = append(r.Routes, route), cmp.Or(err, invalid)
			}
		default:
			err = store(s, f.values[s.Flag])
		}
		if err != nil {
			return nil, cliapp.Usagef("--%s %v", s.Flag, err)
		}
	}
	if len(r.RehearsePaths)+len(r.RehearseExclude) > 0 && !limits.ResolveRollout(nil, r).GetRehearse() {
		return nil, cliapp.Usagef("--rehearse-path and --rehearse-exclude require --rehearse")
	}
	if r.Analysis, err = queries.parse(a); err != nil {
		return nil, err
	}
	if len(r.Analysis) > 0 {
		limits.Override(r, limits.ChecksField)
	}
	if f.set.Changed("min-requests") && r.MinRequests == 0 && !r.NoTraffic {
		a.Warnf("--min-requests 0 still requires one request in each step; for a service without requests, use --no-traffic")
	}
	for _, warning := range safepath.PrefixWarnings(r.RehearseExclude) {
		a.Warnf("--rehearse-exclude %s", warning)
	}
	return r, nil
}
