// Package oldrecords converts the records that earlier releases have stored to their current form.
// store.Parse calls it on every record that it decodes, so there is no migration step, and restored
// or adopted data needs no special case. A conversion must be cheap for a current record, and must
// leave that unchanged.
//
// The patterns and names here describe released hosts. They never follow a change of today's
// sentences, and a new cause needs none. No other package may search a sentence to make a decision.
//
// A few fields cannot be derived from their own record, so their readers handle an absent value:
// VariantRecord.outcome and served, ReleaseState.older, EndpointState.after_version, Lease.identity,
// and the title of a queued event.
package oldrecords

import (
	"regexp"

	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Convert updates a record that has just been decoded.
func Convert(record proto.Message) {
	switch r := record.(type) {
	case *statev1.Rollout:
		convertRollout(r)
	case *donav1.StartRolloutRequest: // a service's template
		convertGate(r)
	case *statev1.BakeCalls:
		convertGate(r.Evidence.GetSpec())
	case *statev1.VariantHistory:
		convertHistory(r)
	case *statev1.Weights:
		convertWeights(r)
	case *statev1.ExposureWindow:
		convertExposures(r)
	case *statev1.AnnouncedAlarms:
		convertAlarms(r)
	}
}

// Keys lists the records of a service that nothing reads any more, for the service's deletion.
func Keys(service string) []string {
	return []string{"trial/" + service} // up to 0.6.0
}

// convertWeights ends the trial of a standby, which hosts up to 0.6.0 stored with the weights.
func convertWeights(weights *statev1.Weights) {
	for _, w := range weights.Weights {
		w.TrialBasisPoints = 0
	}
}

// convertExposures derives a flag's last use from its tallies, which were once all that was stored.
func convertExposures(w *statev1.ExposureWindow) {
	if w.UsedMs != 0 {
		return
	}
	for _, tally := range w.Tallies {
		for _, second := range tally.Seconds {
			w.UsedMs = max(w.UsedMs, 1000*second)
		}
	}
}

var alarmService = regexp.MustCompile(`^(?:checks of )?(?:service|snapshot of) ([\w.-]+)`)

// convertAlarms completes the alarms of hosts up to 0.8.0, which identified them by their keys.
func convertAlarms(record *statev1.AnnouncedAlarms) {
	for key, alarm := range record.Alarms {
		if alarm.Identity != "" {
			continue
		}
		alarm.Identity = key
		if match := alarmService.FindStringSubmatch(alarm.Text); match != nil {
			alarm.Service = match[1]
		}
	}
}
