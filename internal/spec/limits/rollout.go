package limits

import (
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/explore"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// RolloutSetting defines one setting of a rollout for the CLI, service files and the host.
type RolloutSetting struct {
	Field string // in StartRolloutRequest
	Key   string // under "rollout" in a service file
	Flag  string // of dona rollout start and dona deploy start; empty if only files have the setting

	// Value points to the field. The CLI, service files and the host handle *bool, **bool,
	// *uint32, **uint32, *float64, *string and *[]string by type, and the other settings by Key.
	Value    any
	Unit     time.Duration // of the field, if it is a duration
	Min, Max float64       // in the field's unit, or the length of a list; Min is for *float64
	Choices  []string      // of a *string, starting with the default

	Default   string // as a user writes it
	Filled    bool   // ResolveRollout stores Default; otherwise readers apply it to an unset field
	Safeguard bool   // a service file must not have the key without a value

	Usage       string // help of the flag
	Description string // in the JSON Schema of service files; %s stands for Default
}

// RolloutSettings returns the settings bound to r, in the order of an exported service
// file. The settings of individual analysis checks are not included.
//
// To add a setting, add its field to StartRolloutRequest and a row here, and use it in
// host/release/rollout. TestFlagsAndFilesGiveTheSameRequest then asks for an example value.
func RolloutSettings(r *donav1.StartRolloutRequest) []RolloutSetting {
	const maxStatuses, maxPaths = 32, 32
	return []RolloutSetting{{
		Field: "auto", Key: "auto", Value: &r.Auto,
		Description: "Starts a rollout for each new variant when it registers, and retires the variant that loses.",
	}, {
		Field: "schedule", Key: "steps", Flag: "steps", Value: &r.Schedule, Max: RolloutSteps, Default: "5,25,50,100", Filled: true,
		Usage:       "increasing canary percentages that end at 100, each as PERCENT[:DURATION][:approve]",
		Description: "The canary's share of the traffic in each step. The percentages must increase, and end at 100. Default: `[%s]`.",
	}, {
		Field: "step_seconds", Key: "step", Flag: "step", Value: &r.StepSeconds, Unit: time.Second, Max: MaxStepSeconds, Default: "30s", Filled: true,
		Usage:       "default step duration, in whole seconds",
		Description: "The least time that each step takes, unless it has its own `duration`. Default: `%s`.",
	}, {
		Field: GateField, Key: "gate", Flag: "gate", Value: &r.Gate, Choices: []string{comparegate.Name, SequentialGate, ThresholdGate}, Default: comparegate.Name, Filled: true,
		Usage:       "compare tests whether the canary is worse than stable; sequential and threshold test only its error rate",
		Description: "The built-in check of the responses. `compare` tests whether the canary is worse than stable. `sequential` tests its error rate statistically, and `threshold` rolls back as soon as that exceeds `max_error`. Default: `%s`, or `sequential` if `analysis` has a check of that provider.",
	}, {
		Field: "max_error_percent", Key: "max_error", Flag: "max-error", Value: &r.MaxErrorPercent, Default: "5", Filled: true, Safeguard: true,
		Usage:       "error rate limit in `percent` (default a comparison with stable, or 5 with the other gates)",
		Description: "The limit on the canary's error rate. With the `compare` gate, it replaces the comparison of failures. The `sequential` gate requires 0.01% to 99%. Default: a comparison with stable, or `%s%` with the other gates.",
	}, {
		Field: "min_requests", Key: "min_requests", Flag: "min-requests", Value: &r.MinRequests, Max: MaxMinRequests, Default: "20", Filled: true,
		Usage:       "canary requests required in each step (default 20 over all steps, or in each with the other gates)",
		Description: "How many requests the canary must get in each step. Default: `%s`, which the `compare` gate counts over all steps.",
	}, {
		Field: "evidence_wait_seconds", Key: "evidence_wait", Flag: "evidence-wait", Value: &r.EvidenceWaitSeconds, Unit: time.Second, Max: MaxStepSeconds, Default: "10m",
		Usage:       "how much longer than its duration a step of the compare gate waits for more evidence",
		Description: "How much longer than its duration a step of the `compare` gate waits for more requests. Steps that are faster than the default ones wait only if you set it. Default: `%s`, or `progress_deadline` if that is shorter.",
	}, {
		// A rehearsal sends requests to the user's application, so it is off until the user asks for it,
		// as dona setup does. So are explore and bake, which depend on it.
		Field: "rehearse", Key: "rehearse", Flag: "rehearse", Value: &r.Rehearse,
		Usage:       "compare the responses of both variants to safe GET requests, before the canary gets traffic and when it fails a visitor",
		Description: "Compares the responses of both variants to safe GET requests, before the canary gets traffic and when it fails a visitor. `explore`, `explore_login` and `bake` turn it on, unless it is `false`. Default: `false`, or `true` after `dona run --rehearse`.",
	}, {
		Field: "rehearse_paths", Key: "rehearse_paths", Flag: "rehearse-path", Value: &r.RehearsePaths, Max: maxPaths,
		Usage:       "paths or URLs that the rehearsal requests, besides / and the pages that proxies remember",
		Description: "Paths or URLs that the rehearsal requests, besides `/` and the pages that proxies remember.",
	}, {
		Field: "rehearse_exclude", Key: "rehearse_exclude", Flag: "rehearse-exclude", Value: &r.RehearseExclude, Max: maxPaths, Safeguard: true,
		Usage:       "paths that Dodona never requests or repeats, including those below them",
		Description: "Paths that Dodona never requests or repeats, including those below them. List any whose GET changes data. They are not patterns: write `/tasks`, and not `/tasks/*` or `/tasks/:id`.",
	}, {
		Field: "explore", Key: "explore", Flag: "explore", Value: &r.Explore, Choices: explore.Modes(),
		Usage:       "sitemap also rehearses the pages of the sitemap, links those that stable links to, and browser also opens them in Chromium; all imply --rehearse",
		Description: "`sitemap` also rehearses the pages of the sitemap, `links` those that stable links to, and `browser` also opens them in Chromium. Following a link can change data. Default: the value that `dona run` last gave, or `none`.",
	}, {
		Field: "explore_pages", Key: "explore_pages", Value: &r.ExplorePages, Max: explore.MaxPages, Default: strconv.Itoa(explore.DefaultPages),
		Description: "How many pages `explore` may add to the rehearsal. If you set it, `links` and `browser` also read sitemaps, and follow links at any depth. Default: the value that `dona run` last gave, or %s pages within two clicks.",
	}, {
		Field: "explore_login", Key: "explore_login", Value: &r.ExploreLogin, Safeguard: true,
		Description: "A test account, with which the rehearsal also opens `rehearse_paths`. Its password is the host's secret `plugins.analysis.dona-rehearsal.secrets.SERVICE`.",
	}, {
		// Proxies then read response bodies, and each intended change of a field must be accepted. That
		// suits the sites of dona setup, but not every API.
		Field: "inspect", Key: "inspect", Value: &r.Inspect,
		Description: "Also compares the kinds of successful responses and their JSON fields, and warns about new uncaught errors in the output of `dona run --inspect`. Default: the value that `dona run` last gave, or `false`.",
	}, {
		Field: "accept", Key: "accept", Value: &r.Accept, Max: comparegate.MaxAccepted,
		Description: "Intended differences from stable, which cause no rollback, such as `not-found:GET /old` or `denied:/admin/**`.",
	}, {
		Field: "no_traffic", Key: "no_traffic", Flag: "no-traffic", Value: &r.NoTraffic,
		Usage:       "the service gets no requests: decide on queries or approvals, or without them on health alone",
		Description: "For a service that gets no requests, such as a queue worker. Your checks or approvals decide, or without them its health alone. It excludes `routes` and `warmup`.",
	}, {
		Field: "warmup_seconds", Key: "warmup", Flag: "warmup", Value: &r.WarmupSeconds, Unit: time.Second, Max: MaxStepSeconds,
		Usage:       "time after the canary's first call during which the built-in checks ignore its calls",
		Description: "The built-in checks ignore the canary's requests for this long after its first one, so that it can fill its caches.",
	}, {
		Field: "routes", Key: "routes", Flag: "route", Value: &r.Routes, Max: RolloutRoutes, Safeguard: true,
		Usage:       "NAME=[METHOD ]/PREFIX, requests that are also checked separately; repeatable",
		Description: "Requests whose errors are also checked separately, each as `NAME=[METHOD ]/PREFIX`, such as `pay=POST /checkout`. The last step holds until each route has had enough requests.",
	}, {
		Field: "max_latency_ms", Key: "max_latency", Flag: "max-latency", Value: &r.MaxLatencyMs, Unit: time.Millisecond, Max: 3_600_000, Safeguard: true,
		Usage:       "latency limit at --latency-percentile",
		Description: "The limit on the canary's latency, at `latency_percentile`.",
	}, {
		Field: "max_latency_ratio", Key: "max_latency_ratio", Flag: "max-latency-ratio", Value: &r.MaxLatencyRatio, Min: 1, Max: 1000, Safeguard: true,
		Usage:       "latency limit as a multiple of stable's, at --latency-percentile",
		Description: "The limit on the canary's latency as a multiple of stable's, at `latency_percentile`.",
	}, {
		Field: "latency_percentile", Key: "latency_percentile", Flag: "latency-percentile", Value: &r.LatencyPercentile, Min: 50, Max: 99.9, Default: "95",
		Usage:       "percentile that the latency limits apply to",
		Description: "The percentile to which `max_latency` and `max_latency_ratio` apply. It requires one of them. Default: `%s`.",
	}, {
		Field: "compare_stable", Key: "compare_stable", Flag: "compare-stable", Value: &r.CompareStable,
		Usage:       "roll back over a limit only if the canary is also worse than stable",
		Description: "A canary that exceeds an error or latency limit is rolled back only if it is also worse than stable. An outage of both then holds the rollout.",
	}, {
		Field: "failure_statuses", Key: "failure_statuses", Flag: "failure-status", Value: &r.FailureStatuses, Max: maxStatuses,
		Usage:       "also count these statuses as failures: 404, 4xx, 400-403, NOT_FOUND",
		Description: "HTTP statuses or gRPC codes that also count as failures, such as `404`, `4xx`, `400-403` or `NOT_FOUND`.",
	}, {
		Field: "success_statuses", Key: "success_statuses", Flag: "success-status", Value: &r.SuccessStatuses, Max: maxStatuses,
		Usage:       "never count these statuses as failures",
		Description: "Statuses that never count as failures. They take precedence over `failure_statuses`, and have the same format.",
	}, {
		Field: "max_crashes", Key: "max_crashes", Flag: "max-crashes", Value: &r.MaxCrashes, Max: 50, Default: "1",
		Usage:       "canary crashes tolerated during the rollout",
		Description: "How many crashes of the canary the rollout tolerates. One more rolls it back. Default: `%s`.",
	}, {
		Field: "hang_seconds", Key: "hang_after", Flag: "hang-after", Value: &r.HangSeconds, Unit: time.Second, Max: MaxStepSeconds, Default: "30s",
		Usage:       "time after which a call without a response counts as hung",
		Description: "A request without a response counts as hung after this time. Raise it for long polling. Default: `%s`.",
	}, {
		Field: "progress_deadline_seconds", Key: "progress_deadline", Flag: "progress-deadline", Value: &r.ProgressDeadlineSeconds, Unit: time.Second, Max: 7 * MaxStepSeconds, Default: "10m",
		Usage:       "time without progress before an alarm is raised",
		Description: "The host raises an alarm if a step makes no progress for this long. Pauses do not count. An automatic rollout whose canary has never become healthy is rolled back instead. Default: `%s`.",
	}, {
		Field: "abort_on_deadline", Key: "abort_on_deadline", Flag: "abort-on-deadline", Value: &r.AbortOnDeadline,
		Usage:       "abort the rollout at the progress deadline",
		Description: "Aborts the rollout at `progress_deadline`, instead of raising an alarm.",
	}, {
		Field: "min_capacity_percent", Key: "min_capacity", Flag: "min-capacity", Value: &r.MinCapacityPercent, Max: 100, Safeguard: true,
		Usage:       "wait before each step until the canary has this `percent` of stable's endpoints, times its share (default 100, with a short wait)",
		Description: "Each step waits until the canary has this percentage of stable's endpoints, times its share. At 100%, a step of 25% against four stable endpoints requires one. 0 never waits. Default: `100%`, but without `auto` the step starts anyway once no endpoint has arrived for up to a minute.",
	}, {
		// Retiring a variant stops its processes, which only a service with auto has left to the host.
		Field: "standby_seconds", Key: "standby", Flag: "standby", Value: &r.StandbySeconds, Unit: time.Second, Max: 30 * MaxStepSeconds,
		Usage:       "retire the replaced variant this long after the promotion (default 10m if the service has automatic rollouts, otherwise never)",
		Description: "How long the replaced variant keeps running after the promotion, so that you can return to it immediately. It is then retired. Default: `10m` with `auto`, otherwise it is never retired.",
	}, {
		Field: "bake_seconds", Key: "bake", Value: &r.BakeSeconds, Unit: time.Second, Max: comparegate.MaxBake.Seconds(),
		Description: "Promotes a quiet site after its rehearsal, and keeps the replaced variant until visitors have used the new one, for at most this long. It implies `rehearse`, and requires the `compare` gate and either `auto` or `standby`. `0s` turns it off. Default: the value that `dona run` last gave, or `0s`.",
	}, {
		Field: "reshuffle", Key: "reshuffle", Flag: "reshuffle", Value: &r.Reshuffle, Default: "true", Filled: true,
		Usage:       "choose a different cohort of users for this rollout",
		Description: "Chooses different users for the canary in each rollout. Default: `%s`.",
	}}
}

// RolloutDetail lists the optional settings that r has, by field, for its audit entry.
func RolloutDetail(r *donav1.StartRolloutRequest) map[string]string {
	detail := map[string]string{}
	for _, s := range RolloutSettings(r) {
		inEveryEntry := s.Filled && s.Key != "reshuffle" // the gate is among its queries
		if inEveryEntry || reflect.ValueOf(s.Value).Elem().IsZero() {
			continue
		}
		switch p := s.Value.(type) {
		case *[]string:
			detail[s.Field] = strings.Join(*p, ",")
			if p == &r.RehearsePaths || p == &r.RehearseExclude { // they may be long, or confidential
				detail[s.Field] = strconv.Itoa(len(*p))
			}
		case *[]*donav1.Route: // the prefixes could exceed the size of an entry
			for _, route := range *p {
				detail[s.Field] = strings.TrimPrefix(detail[s.Field]+","+route.GetName(), ",")
			}
		case **donav1.ExploreLogin:
			detail[s.Field] = "true"
		default:
			detail[s.Field] = fmt.Sprint(reflect.Indirect(reflect.ValueOf(p).Elem()))
		}
	}
	return detail
}

// ParseRoute reads NAME=[METHOD ]/PREFIX. The host validates the parts.
func ParseRoute(text string) (*donav1.Route, error) {
	name, target, _ := strings.Cut(text, "=")
	method, path, found := strings.Cut(target, "/")
	if !found {
		return nil, fmt.Errorf("must be NAME=[METHOD ]/PREFIX, got %s", QuoteOrEmpty(text))
	}
	return &donav1.Route{
		Name: strings.TrimSpace(name), Method: strings.ToUpper(strings.TrimSpace(method)), PathPrefix: "/" + strings.TrimRight(path, "/ "),
	}, nil
}

// SetDefault stores Default in the field. It panics if Default does not fit the field.
func (s RolloutSetting) SetDefault() {
	if s.Default == "" {
		return
	}
	switch p := s.Value.(type) {
	case *bool:
		*p = must(strconv.ParseBool(s.Default))
	case *uint32:
		*p = s.parseUint(s.Default)
	case **uint32:
		*p = new(s.parseUint(s.Default))
	case *string:
		*p = s.Default
	case *float64:
		*p = must(strconv.ParseFloat(s.Default, 64))
	case *[]string:
		*p = strings.Split(s.Default, ",")
	case *[]*donav1.RolloutStep:
		*p = nil
		for percent := range strings.SplitSeq(s.Default, ",") {
			*p = append(*p, &donav1.RolloutStep{BasisPoints: 100 * s.parseUint(percent)})
		}
	}
}

func (s RolloutSetting) parseUint(text string) uint32 {
	if s.Unit != 0 {
		return uint32(must(time.ParseDuration(text)) / s.Unit)
	}
	return uint32(must(strconv.ParseUint(text, 10, 32)))
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
