package apply

import (
	"errors"
	"reflect"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/afterpromotion"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/querylint"
	rehearsalsettings "github.com/dodona-project/dodona/internal/spec/rehearse"
	"github.com/dodona-project/dodona/internal/spec/strict"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const maxStep = limits.MaxStepSeconds * time.Second

// templateCodec binds a resolved template. It reads and writes only what the user chose.
func templateCodec(r *donav1.StartRolloutRequest) codec {
	written := &donav1.StartRolloutRequest{}
	if r.StepSeconds > 0 { // otherwise it is about to be read
		written = limits.WrittenSettings(r)
	}
	return settingsCodec(written).then(func(v strict.Value) {
		proto.Merge(r, limits.ResolveRollout(nil, written))
		addsTest := r.Gate == limits.SequentialGate && len(r.Analysis) > len(written.Analysis)
		if limit := verdict.LimitOf(r).BasisPoints(); addsTest && (limit == 0 || limit > 9900) {
			locate(v, "max_error").Refuse("must be between 0.01%% and 99%% with the sequential gate")
			return
		}
		reject(v, rollout.CheckPlan(r))
	})
}

// settingsCodec binds the written form of a rollout's settings.
func settingsCodec(r *donav1.StartRolloutRequest) codec {
	var fields []field
	maxError := verdict.LimitOf(r).BasisPoints()
	for i, s := range limits.RolloutSettings(r) {
		var c codec
		switch s.Key {
		case acceptKey:
			c = acceptCodec(&r.Accept)
		case "max_error":
			c = percentage(&maxError)
		default:
			c = settingCodec(s, i)
		}
		if s.Filled {
			c.empty = !limits.Overrides(r, s.Field)
		}
		if s.Safeguard {
			c = c.with(notNull)
		}
		fields = append(fields, field{s.Key, c, strings.Replace(s.Description, "%s", strings.ReplaceAll(s.Default, ",", ", "), 1)})
	}
	fields = append(fields, field{limits.ChecksField, messages(&r.Analysis, limits.AnalysisQueries, queryCodec), "Your own checks, such as queries, scripts and plugins. The `compare` or `sequential` gate and the rehearsal each count toward the limit."})
	return object(fields).then(func(v strict.Value) {
		r.MaxErrorPercent, r.MaxErrorFraction = maxError/100, maxError%100
		for _, s := range limits.RolloutSettings(r) {
			if has(v, s.Key) {
				limits.Override(r, s.Field)
			}
		}
		for _, list := range []string{acceptKey, limits.ChecksField} {
			if key, _ := child(v.Node(), list); key != nil { // deleting the last item leaves a key without a value
				limits.Override(r, list)
			}
		}
	})
}

// settingCodec binds the setting at an index of limits.RolloutSettings.
func settingCodec(s limits.RolloutSetting, index int) codec {
	integer := func(p *uint32) codec { return count(p).upTo(int(s.Max)) }
	if s.Unit != 0 {
		integer = func(p *uint32) codec { return duration(p, s.Unit, time.Duration(s.Max)*s.Unit) }
	}
	switch s.Key {
	case "min_capacity":
		integer = wholePercentage
	case "standby", "bake":
		integer = func(p *uint32) codec { return secondsOrZero(p, time.Duration(s.Max)*time.Second) }
	}
	var c codec
	switch p := s.Value.(type) {
	case *bool:
		return boolean(p)
	case **bool:
		return optional(p, boolean)
	case *uint32:
		c = integer(p)
	case **uint32:
		c = optional(p, integer)
	case *float64:
		c = number(p).ranging(s)
	case *string:
		return choice(p, s.Choices)
	case **donav1.ExploreLogin:
		c = optional(p, loginCodec)
	case *[]string:
		c = set(p, int(s.Max), nil)
	case *[]*donav1.RolloutStep:
		c = messages(p, int(s.Max), stepCodec)
	case *[]*donav1.Route:
		c = messages(p, int(s.Max), routeCodec)
	}
	// rollout.CheckPlan stops at its first error, so each setting is also checked alone.
	return c.then(func(v strict.Value) {
		checkPart(v, func(t *donav1.StartRolloutRequest) {
			reflect.ValueOf(limits.RolloutSettings(t)[index].Value).Elem().Set(reflect.ValueOf(s.Value).Elem())
		})
	})
}

// checkPart validates the part of a template at v within an otherwise valid template.
func checkPart(v strict.Value, copyPart func(*donav1.StartRolloutRequest)) {
	t := limits.ResolveRollout(nil, limits.Override(&donav1.StartRolloutRequest{Gate: limits.ThresholdGate}, limits.GateField))
	t.Gate = ""        // a check may select another
	t.MaxLatencyMs = 1 // latency_percentile requires a latency limit
	copyPart(t)
	t.BakeSeconds = nil // it is valid only together with other settings
	var invalid *refusal.Error
	if errors.As(rollout.CheckPlan(t), &invalid) {
		keys := fileKeys(strings.Replace(invalid.Field, "analysis[0]", "analysis", 1))
		rejectAt(v, keys[1:], invalid.Text)
	}
}

func wholePercentage(p *uint32) codec {
	points := 100 * *p
	return percentage(&points).within("whole numbers").then(func(v strict.Value) {
		if *p = points / 100; points%100 != 0 {
			v.Refuse("must be a whole percentage, got %s", formatShare(points))
		}
	})
}

// secondsOrZero is a duration for which 0s differs from an absent value.
func secondsOrZero(p *uint32, most time.Duration) codec {
	c := duration(p, time.Second, most)
	c.shape = durations(0, most)
	c.read = func(v strict.Value) {
		var d time.Duration
		v.Duration(&d, 0, most)
		if *p = uint32(d / time.Second); d%time.Second != 0 {
			v.Refuse("must be a multiple of 1s, got %s", d)
		}
	}
	return c
}

// choice binds one of some words, none of which equals an absent value.
func choice(p *string, words []string) codec {
	c := text(p, nil)
	c.read = func(v strict.Value) { *p = words[max(v.Enum(words...), 0)] }
	c.schema = func() schema { return schema{"enum": words} }
	c.shape = oneOf(words)
	return c
}

func loginCodec(l *donav1.ExploreLogin) codec {
	c := object([]field{
		{"page", text(&l.Page, nil), "Path of the login form, such as `/login`. Requires a browser."},
		{"user", text(&l.User, nil).within("up to 256 bytes"), "The user name, which is typed into the field before the password."},
		{"header", text(&l.Header, nil), "Instead of `page` and `user`: the name of a header, such as `Authorization`, in which the secret is sent."},
	})
	readFields := c.read
	c.read = func(v strict.Value) {
		if !rehearsalsettings.RejectPassword(v) {
			readFields(v)
		}
	}
	return c
}

func routeCodec(r *donav1.Route) codec {
	s := r.Name + "=" + strings.TrimSpace(r.Method+" "+r.PathPrefix)
	return text(&s, func(s string) error {
		parsed, err := limits.ParseRoute(s)
		r.Name, r.Method, r.PathPrefix = parsed.GetName(), parsed.GetMethod(), parsed.GetPathPrefix()
		return err
	})
}

func stepCodec(s *donav1.RolloutStep) codec {
	share := percentage(&s.BasisPoints)
	return object([]field{
		{"percent", share.with(required), "The canary's share of the traffic."},
		{"duration", duration(&s.Seconds, time.Second, maxStep), "How long this step lasts. Default: the value of `step`."},
		{"approve", boolean(&s.Approval).with(notNull), "Waits for `dona rollout approve` after this step has passed."},
	}).orScalar(share, s.Seconds == 0 && !s.Approval)
}

func queryCodec(q *donav1.AnalysisQuery) codec {
	upper, lower := number(&q.MaxValue), number(&q.MinValue)
	upper.empty, lower.empty = q.NoMaxValue, !q.HasMinValue
	delay := secondsOrZero(&q.DelaySeconds, limits.MaxQueryIntervalSeconds*time.Second)
	delay.empty = q.DelaySeconds == querylint.DefaultDelaySeconds(q)
	return object([]field{
		{"name", text(&q.Name, nil).within("up to 128 bytes").with(required), "Unique name of the check."},
		{"provider", text(&q.Provider, limits.Name), "The analysis plugin that measures, such as `prometheus`, `http-json`, `webhook`, `exec` for a script, or your own. Default: `prometheus`."},
		{"prometheus_url", text(&q.PrometheusUrl, nil).within("up to 2 KiB"), "Base URL of the Prometheus-compatible API, without a login or a query. The provider `prometheus` requires it."},
		{"query", text(&q.Query, nil).within("up to 4 KiB"), "PromQL, or the provider's own query. It may contain placeholders, such as `{{canary}}`."},
		{"config", optional(&q.Config, configCodec), "The provider's configuration."},
		{"min", lower.with(notNull), "The lowest result that passes."},
		{"max", upper.with(notNull), "The highest result that passes. A check without `provider` requires `min` or `max`."},
		{"timeout", duration(&q.TimeoutMs, time.Millisecond, limits.MaxTestTimeoutMS*time.Millisecond), "Time limit of one measurement. Only a check that runs once may have more than `1m`. Default: `3s`, or `5m` for a check that runs once."},
		{"interval", duration(&q.IntervalSeconds, time.Second, limits.MaxQueryIntervalSeconds*time.Second), "Time between the measurements of a continuous check. It must not exceed the duration of a step. Default: `1s` during the steps."},
		{"delay", delay, "How long an event takes to appear in the backend, such as twice the scrape interval. Each step lasts that much longer. Only for a continuous check. Default: `1m` if the URL is that of VictoriaMetrics, Datadog, New Relic, Dynatrace, AWS or Google Cloud, otherwise `0s`."},
		{"initial_delay", duration(&q.InitialDelaySeconds, time.Second, maxStep), "Time to wait before the first measurement. Not for a `before-traffic` check."},
		{"failure_limit", count(&q.FailureLimit).upTo(10_000), "How many breaching measurements each step tolerates. One more rolls the canary back. Default: `0`."},
		{"skip_steps", count(&q.SkipSteps).within("fewer than the steps"), "Skips the check in this many steps at the start. Not for a `before-traffic` check. Default: `0`."},
		{"after_promotion", secondsOrZero(&q.AfterPromotionSeconds, afterpromotion.MaxDuration), "How long a continuous check keeps running after the promotion. The standby is kept at least as long, and a breach rolls back. Default: `0s`."},
		{"when", enum(&q.When, "continuous", "each-step", "before-traffic").with(notNull), "Runs the check repeatedly, once in each step, or once before the canary gets any traffic. Default: `continuous`."},
		{"advisory", boolean(&q.Advisory), "Records the result without affecting the rollout. To make the `compare` gate advisory, list `{name: " + comparegate.CheckName + ", provider: " + comparegate.Provider + ", advisory: true}`."},
	}).then(func(v strict.Value) {
		q.NoMaxValue, q.HasMinValue = !has(v, "max"), has(v, "min")
		if !has(v, "delay") {
			q.DelaySeconds = querylint.DefaultDelaySeconds(q)
		}
		switch {
		case q.NoMaxValue && !q.HasMinValue && q.Provider == "":
			v.Refuse("requires max or min")
		case !q.NoMaxValue && q.HasMinValue && q.MinValue > q.MaxValue:
			locate(v, "min").Refuse("is greater than max")
			return
		}
		checkPart(v, func(t *donav1.StartRolloutRequest) {
			t.Analysis = append(t.Analysis, proto.CloneOf(q))
			t.Analysis[0].SkipSteps, t.Analysis[0].IntervalSeconds = 0, 0 // these depend on the steps
			if comparegate.IsCheck(q) {
				t.Analysis[0].Advisory = false // this depends on the other checks
			}
		})
	})
}
