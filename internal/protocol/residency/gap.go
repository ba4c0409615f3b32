package residency

// Gap is a limit of what the flows prove. Its span is the time that it concerns, however much later
// it was noticed.
type Gap struct {
	Reason       Reason `json:"reason"`
	Caller       string `json:"caller,omitempty"` // its service; empty = unknown
	CallerRegion string `json:"caller_region,omitempty"`
	Instance     string `json:"instance,omitempty"` // its pod, machine or address, without spaces or commas; empty = unknown, or several
	Boundary     string `json:"boundary,omitempty"` // that its calls may have left; empty = any
	Risk         Risk   `json:"risk"`
	Count        uint64 `json:"count,omitempty"`
	LongestMS    uint64 `json:"longest_ms,omitempty"`
	Span
}

// Merge adds a gap with the same reason, caller and region.
func (g *Gap) Merge(other Gap) {
	if g.Instance != other.Instance {
		g.Instance = ""
	}
	if g.Boundary != other.Boundary {
		g.Boundary = ""
	}
	g.Risk = g.Risk.Or(other.Risk)
	Add(&g.Count, other.Count)
	g.LongestMS = max(g.LongestMS, other.LongestMS)
	g.Include(other.Span)
}

// Risk is the worst that the calls of a gap can have done. Any other value than these, including
// the empty one, counts as [MayCross].
type Risk string

// The risks, from the least serious.
const (
	Uncounted   Risk = "uncounted" // the caller's rules allowed no call to leave, so only the totals are affected
	MayBeExempt Risk = "exception" // calls may have left, but only under an exception that was in force
	MayCross    Risk = "crossing"  // calls may have left without an exception
)

// MayLeave reports whether calls may have left a boundary unseen.
func (r Risk) MayLeave() bool { return r != Uncounted }

// Or returns the more serious risk.
func (r Risk) Or(other Risk) Risk {
	switch {
	case r == Uncounted && other == Uncounted:
		return Uncounted
	case r.allowed() && other.allowed():
		return MayBeExempt
	}
	return MayCross
}

func (r Risk) allowed() bool { return r == Uncounted || r == MayBeExempt }

// Reason is why calls may be missing from the flows, or may not have followed the rules.
type Reason string

// The reasons that concern a caller.
const (
	// Outdated is a caller that routed by earlier, looser rules, and whose calls of that time are not
	// all recorded. Count is how often that was noticed.
	Outdated Reason = "outdated"
	// Disconnected counts callers that lost contact without a final report, and have not made up
	// for it. They have stopped, or continue with their last snapshot.
	Disconnected Reason = "disconnected"
	// Reconnected counts callers that returned, and cannot show that they reported every call.
	Reconnected Reason = "reconnected"
	// NoAccount is a caller that reports, but does not say how many calls it has made.
	NoAccount Reason = "unconfirmed"
	// NoReports is a connected caller that sends no report. Count has no meaning.
	NoReports Reason = "no_reports"
	// XDS is a connected xDS client, which does not report the endpoints that it calls. Count has
	// no meaning.
	XDS Reason = "xds"
	// LostCalls counts calls that a caller has made, and that the store does not have.
	LostCalls Reason = "lost_calls"
	// Dropped counts calls and other items for which a caller had no room.
	Dropped Reason = "dropped"
	// Rejected counts reported calls that were invalid, or concerned a service that is unknown,
	// corrupt or not shared with the caller.
	Rejected Reason = "rejected"
)

// Exposed is an application that other machines could reach around mTLS, so that its callers need not
// have used Dodona. Caller is its service, CallerRegion its region, and Instance that address.
const Exposed Reason = "exposed"

// The reasons that concern the hosts and their store. Count has no meaning, except for LostReports.
const (
	OlderHost      Reason = "older_host"          // a host neither enforced boundaries nor counted calls
	EarlierRelease Reason = "earlier_release"     // a host counted calls, but did not keep track of every caller
	NoHost         Reason = "no_host"             // no host could store reports
	Restored       Reason = "store_adopted"       // the store lost what was written in this time
	LostReports    Reason = "lost_reports"        // batches of reports were lost
	Unavailable    Reason = "unavailable_entries" // entries are expired, corrupt or in an archive that cannot be read
)
