package callerhealth

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	outageIndex = "callers/outages" // by the time of the latest report; with an alarm, by store.MaxScore

	maxListed  = 32 // callers, and endpoint errors
	callerTTL  = time.Hour
	failureTTL = 5 * time.Minute // of errors, and of an outage without further requests, unless it has an alarm

	// Requests without an endpoint are counted in slots, for the same minute as the other requests.
	unroutableSlot = 5 // seconds
	unroutableTTL  = time.Minute

	outageRate  = 0.9
	minFailures = 3
	alarmAfter  = 10 * time.Second
)

func key(service string) string { return "callers/" + service }

// load returns a service's log without what has expired. A corrupt one starts again.
func load(tx store.ReadTx, service string) (*statev1.CallerLog, error) {
	log := new(statev1.CallerLog)
	_, err := store.Load(tx, key(service), log)
	if errors.Is(err, store.ErrDamaged) {
		return new(statev1.CallerLog), nil
	}
	log.Callers = slices.DeleteFunc(log.Callers, func(c *donav1.CallerStatus) bool { return age(c.LastReportUnix) > callerTTL })
	maps.DeleteFunc(log.Unroutable, func(slot int64, _ uint64) bool { return age(slot) > unroutableTTL })
	alarm := log.Outage.GetAlarm()
	log.Errors = slices.DeleteFunc(log.Errors, func(e *donav1.EndpointError) bool {
		ofAlarm := alarm && e.Unix >= log.Outage.SinceUnix
		return !ofAlarm && age(e.Unix) > failureTTL
	})
	if !alarm && age(log.Outage.GetLastUnix()) > failureTTL {
		log.Outage = nil
	}
	return log, err
}

func age(unix int64) time.Duration { return time.Since(time.Unix(unix, 0)) }

func save(tx store.Tx, service string, log *statev1.CallerLog) error {
	if err := store.Save(tx, key(service), log); err != nil {
		return err
	}
	if log.Outage == nil {
		return tx.IndexDelete(outageIndex, service)
	}
	if log.Outage.Alarm {
		return tx.IndexPut(outageIndex, service, store.MaxScore)
	}
	return tx.IndexPut(outageIndex, service, uint64(log.Outage.LastUnix))
}

// Delete removes the log of a service.
func Delete(tx store.Tx, service string) error {
	return cmp.Or(tx.Delete(key(service)), tx.IndexDelete(outageIndex, service))
}

// LastingOutage returns the outage of a service if it has raised an alarm, and otherwise nil.
func LastingOutage(tx store.ReadTx, service string) (*donav1.Outage, error) {
	log, err := load(tx, service)
	if !log.Outage.GetAlarm() {
		return nil, err
	}
	return log.Outage, err
}

func loadOutages(tx store.ReadTx) (map[string]*donav1.Outage, error) {
	// The rounded bound lets a remote store answer a repeated run from what it has read.
	entries, err := tx.Scan(outageIndex, uint64(time.Now().Add(-failureTTL).Truncate(time.Minute).Unix()), store.MaxScore, 0)
	outages := map[string]*donav1.Outage{}
	for _, e := range entries {
		log, loadErr := load(tx, e.Member)
		if err = cmp.Or(err, loadErr); log.Outage != nil {
			outages[e.Member] = log.Outage
		}
	}
	return outages, err
}

// merge adds news to a log, without changing the news.
func merge(log, news *statev1.CallerLog) {
	for _, c := range news.Callers {
		addCaller(log, proto.CloneOf(c))
	}
	for _, e := range news.Errors {
		addError(log, e)
	}
	if latest := news.Outage; latest != nil {
		addUnroutable(log, latest)
		log.Outage = sum(log.Outage, latest)
		log.Outage.Alarm = deservesAlarm(log.Outage)
		if 2*bad(latest) < latest.Requests || float64(bad(log.Outage)) < outageRate*float64(log.Outage.Requests) {
			log.Outage = nil
		}
	}
}

func addUnroutable(log *statev1.CallerLog, counts *donav1.Outage) {
	if counts.Unroutable == 0 {
		return
	}
	if log.Unroutable == nil {
		log.Unroutable = map[int64]uint64{}
	}
	log.Unroutable[counts.LastUnix-counts.LastUnix%unroutableSlot] += counts.Unroutable
}

// addCaller keeps the callers that reported last.
func addCaller(log *statev1.CallerLog, c *donav1.CallerStatus) {
	if i := slices.IndexFunc(log.Callers, func(old *donav1.CallerStatus) bool { return old.Id == c.Id }); i >= 0 {
		old := log.Callers[i]
		if old.LastReportUnix > c.LastReportUnix { // it has moved to another host
			return
		}
		if c.Service == "" {
			c.Service, c.Ignored = old.Service, old.Ignored
		}
		c.ConfigVersion = max(c.ConfigVersion, old.ConfigVersion)
		log.Callers = slices.Delete(log.Callers, i, i+1)
	}
	log.Callers = appendBounded(log.Callers, c)
}

func addError(log *statev1.CallerLog, e *donav1.EndpointError) {
	log.Errors = appendBounded(slices.DeleteFunc(log.Errors, func(old *donav1.EndpointError) bool { return old.EndpointId == e.EndpointId }), e)
}

func appendBounded[T any](list []T, item T) []T {
	return append(slices.Delete(list, 0, max(0, len(list)+1-maxListed)), item)
}

// sum accepts nil for earlier.
func sum(earlier, later *donav1.Outage) *donav1.Outage {
	return &donav1.Outage{
		SinceUnix: cmp.Or(earlier.GetSinceUnix(), later.SinceUnix), LastUnix: max(earlier.GetLastUnix(), later.LastUnix),
		Requests: earlier.GetRequests() + later.Requests, Failed: earlier.GetFailed() + later.Failed, Unroutable: earlier.GetUnroutable() + later.Unroutable,
	}
}

func bad(o *donav1.Outage) uint64 { return o.GetFailed() + o.GetUnroutable() }

func deservesAlarm(o *donav1.Outage) bool {
	return bad(o) >= minFailures && o.LastUnix-o.SinceUnix >= int64(alarmAfter.Seconds())
}

func symptom(o *donav1.Outage) string {
	if o.Unroutable > o.Failed {
		return "callers get no endpoint"
	}
	return "callers' requests fail"
}
