package notify

import "cmp"

// alarmTitles describes each source of alarms. A source is an internal name, which only scripts should see.
var alarmTitles = map[string]string{
	"adoption":        "the adopted store has not been released",
	"archive":         "audit entries cannot be archived",
	"audit":           "the audit log is corrupt",
	"certificate":     "a certificate needs attention",
	"check":           "too many targets fail their health checks",
	"checker":         "a checker has disappeared",
	"cluster":         "a host of the cluster needs attention",
	"cluster-plugins": "a cluster plugin needs attention",
	"controller":      "a controller needs attention",
	"crossing":        "a call has crossed a boundary",
	"denied_caller":   "a sharing rule denies a caller",
	"environment":     "the pool serves several environments",
	"failover":        "the probe selects no primary",
	"gateway":         "a gateway has disappeared",
	"identity":        "the CA or an identity needs attention",
	"kubernetes":      "Kubernetes authentication needs attention",
	"last_resort":     "the intended version has no eligible instance",
	"missing_caller":  "a missing caller may be leaving its boundary",
	"notify":          "a receiver of notifications needs attention",
	outageSource:      "almost all requests fail",
	"plugins":         "a plugin needs attention",
	"pool":            "a routing has no usable proxy",
	"region":          "an endpoint's region needs attention",
	"residency":       "a caller's region needs attention",
	IncidentSource:    "the release needs attention",
	"session":         "too many endpoints were lost at the same time",
	"plaintext":       "an mTLS port admits callers without a certificate",
	"sharing":         "every service may call a TCP service",
	"silent_primary":  "a primary has lost contact with the hosts",
	"snapshot":        "a snapshot is incomplete",
	"store":           "the store needs attention",
	"supply":          "a proxy list needs attention",
	"version":         "a program runs an unsupported version",
}

const outageSource = "outage"

// setTitle gives an event its human-readable title, unless it has one.
func (e *event) setTitle() {
	switch {
	case e.Title != "":
	case e.Release != nil && e.Type != typeResolved:
		e.Title = e.Service + ": " + e.Release.Headline
	case e.Type == typeRaised, e.Type == typeResolved:
		e.Title = e.alarmTitle("")
	default:
		e.Title = e.Summary
	}
}

// alarmTitle accepts an empty headline.
func (e *event) alarmTitle(headline string) string {
	title := cmp.Or(headline, alarmTitles[e.Source], "an alarm needs attention")
	if e.Type == typeResolved {
		title = "this alarm has ended: " + title
	}
	return cmp.Or(e.Service, "Dodona") + ": " + title
}
