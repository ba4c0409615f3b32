package oldtext

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// warningForms is ordered: a warning about a route begins with its name, so those come last.
var warningForms = []struct {
	kind    donav1.Alert_Kind
	pattern *regexp.Regexp
}{
	{donav1.Alert_KIND_TEST_RUNNING, regexp.MustCompile(`^a test is running(?:: .* fails on (?P<variant>[^\s,]+),)?`)},
	{donav1.Alert_KIND_REHEARSAL_EMPTY, regexp.MustCompile(`^the rehearsal is no evidence, because `)},
	{donav1.Alert_KIND_LOGIN_NOT_REHEARSED, regexp.MustCompile(`^the pages behind the login `)},
	{donav1.Alert_KIND_ACCEPT_LIST, regexp.MustCompile(`^the accept list `)},
	{donav1.Alert_KIND_NOT_STICKY, regexp.MustCompile(`^browsers load pages `)},
	{donav1.Alert_KIND_UNCAUGHT_ERROR, regexp.MustCompile(`^(?P<variant>\S+) prints a new uncaught error: `)},
	{donav1.Alert_KIND_CHECK_BREACHED, regexp.MustCompile(`^check (?P<check>.+?) breached after the promotion of (?P<variant>[^\s:]+): `)},
	{donav1.Alert_KIND_CHECK_BREACHED, regexp.MustCompile(`^(?P<check>[^;]+?) breaches on (?P<variant>\S+) too`)},
	{donav1.Alert_KIND_CHECK_WITHOUT_DATA, regexp.MustCompile(`^check (?P<check>.+?) has no data after the promotion of (?P<variant>[^\s,]+), `)},
	{donav1.Alert_KIND_ROLLBACK_UNDONE, regexp.MustCompile(`^(?P<variant>\S+) was rolled back, but serves again because `)},
	{donav1.Alert_KIND_ROUTE_FAILING, regexp.MustCompile(`^(?:the service|(?P<route>[^;]*?)) keeps failing on (?P<variant>[^\s;]+)`)},
	{donav1.Alert_KIND_RESPONSE_CHANGED, regexp.MustCompile(`^(?P<route>[^;]*?) has changed: `)},
}

var (
	advice = regexp.MustCompile(`; to go back, run: dona rollout rollback \S+ --to ([^\s;]+)` +
		`(?:; to accept it, run: dona rollout accept \S+ --variant (\S+) --difference '((?:[^']|'\\'')*)')?$`)
	failingSuccessor = regexp.MustCompile(`^(\S+) is failing requests`)

	// alarmSubject finds what a host's alarm is about, which its text names first.
	alarmSubject = regexp.MustCompile(`^(?:checks of )?(service|snapshot of|pool|upstream|routing|receiver|host) ([\w.-]+)`)
	// certificateSubject is all that stays the same in such an alarm. A CA's reason names its tokens.
	certificateSubject = regexp.MustCompile(`^service \S+: the certificate of \S+`)
	// quantity matches counts, sizes, times and addresses, which change while an alarm lasts.
	quantity = regexp.MustCompile(`[ (\[]\d\S*`)
)

// Warning interprets an entry of RolloutStatus.warnings.
func Warning(text string) *donav1.Alert {
	alert := &donav1.Alert{Kind: donav1.Alert_KIND_OTHER, Text: text}
	for _, form := range warningForms {
		match := form.pattern.FindStringSubmatch(text)
		if match == nil {
			continue
		}
		alert.Kind = form.kind
		for group, field := range map[string]*string{"variant": &alert.Variant, "route": &alert.Route, "check": &alert.Check} {
			if at := form.pattern.SubexpIndex(group); at >= 0 {
				*field = match[at]
			}
		}
		break
	}
	if match := advice.FindStringSubmatch(text); match != nil {
		alert.GoBack, alert.Variant = match[1], cmp.Or(match[2], alert.Variant)
		alert.Difference = strings.ReplaceAll(match[3], `'\''`, "'")
	}
	return alert
}

func rolloutAlarms(r *donav1.RolloutStatus) (alarms []*donav1.Alert) {
	if r.Alarm != "" {
		kind := donav1.Alert_KIND_DEADLINE_EXCEEDED
		if strings.Contains(r.Alarm, " is deferred until ") {
			kind = donav1.Alert_KIND_DEFERRED
		}
		alarms = append(alarms, &donav1.Alert{Kind: kind, Text: r.Alarm, Variant: r.CanaryVariant})
	}
	for _, text := range r.Summary.GetDetails() {
		if match := failingSuccessor.FindStringSubmatch(text); match != nil && !slices.Contains(r.Warnings, text) {
			alarms = append(alarms, &donav1.Alert{Kind: donav1.Alert_KIND_SUCCESSOR_FAILING, Text: text, Variant: match[1]})
		}
	}
	return alarms
}

func completeHost(h *donav1.HostStatus) {
	if len(h.TypedAlarms) > 0 {
		return
	}
	for _, text := range h.Alarms {
		alert := &donav1.Alert{Kind: donav1.Alert_KIND_OTHER, Text: text, Service: AlarmService(text)}
		if rest, found := strings.CutPrefix(text, "service "+alert.Service+": "); found && isAboutRelease(rest) {
			alert.Kind = donav1.Alert_KIND_RELEASE
		}
		h.TypedAlarms = append(h.TypedAlarms, alert)
	}
}

var rolloutAlarm = regexp.MustCompile(`^(?:(?:rollback|abort) of \S+ is deferred until |rollout of \S+ exceeded its progress deadline )`)

func isAboutRelease(text string) bool {
	return rolloutAlarm.MatchString(text) || failingSuccessor.MatchString(text) || Warning(text).Kind != donav1.Alert_KIND_OTHER
}

// AlarmService returns the service that a host's alarm is about, or "".
func AlarmService(text string) string {
	subject := alarmSubject.FindStringSubmatch(text)
	if subject == nil || subject[1] != "service" && subject[1] != "snapshot of" {
		return ""
	}
	return subject[2]
}

// AlarmIdentity returns the parts of a host's alarm by which an older host recognizes it in the
// store: its subject, and its text without quantities.
func AlarmIdentity(text string) (subject, rest string) {
	return alarmSubject.FindString(text), cmp.Or(certificateSubject.FindString(text), quantity.ReplaceAllString(text, ""))
}
