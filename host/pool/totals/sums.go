package totals

import (
	"strconv"
	"strings"
	"unicode"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The names of rows that stand for no single upstream, site or client.
const (
	none    = "(none)"
	unknown = "(unknown)"
	other   = "(other)"
)

const (
	maxSiteLen   = 253 // bytes of the longest DNS name
	maxClientLen = 128 // bytes; limiting the names limits the size of the stored totals
)

// sums is what a group of batches adds to the store.
type sums struct {
	period  *statev1.TotalsPeriod
	changes []change
}

// sumUp adds up the batches, without the first skip[i] outcomes of each.
func (t *Totals) sumUp(batches []*controlplanev1.OutcomeBatch, skip []int) *sums {
	p := scratch.Get().(*period)
	defer scratch.Put(p)
	defer p.reset()
	var changes []change
	for i, b := range batches {
		marked := b.QueueId != 0
		for _, o := range b.Outcomes[skip[i]:] {
			c := countsFor(o, marked)
			site, client := cleanName(o.TargetHost, maxSiteLen), unknown
			if marked {
				client = cleanName(o.Client, maxClientLen)
			} else {
				p.incomplete += c[requests]
			}
			if t.HideNames {
				site, client = hide(site), hide(client)
			}
			changes = appendChanges(changes, o, site, client)
			if c == (counts{}) {
				continue
			}
			p.total.add(&c)
			p.upstreams.row(rowKey{name: t.upstreams.of(o.ProxyId)}).counts.add(&c)
			p.sites.row(rowKey{name: site}).counts.add(&c)
			p.clients.row(rowKey{name: client}).counts.add(&c)
			p.addRefusal(o, &c, site)
		}
	}
	return &sums{p.stored(), changes}
}

// countsFor returns what one outcome counts. If its worker does not mark requests, each success is one.
func countsFor(o *controlplanev1.Outcome, marked bool) (c counts) {
	if o.Verdict == controlplanev1.Outcome_VERDICT_BANNED && o.EjectedMs > 0 {
		c[bans] = 1
	}
	if marked && o.Request != controlplanev1.Outcome_REQUEST_UNSPECIFIED {
		c[requests], c[bytesUp], c[bytesDown] = 1, o.BytesUp, o.BytesDown
		switch {
		case o.Request == controlplanev1.Outcome_REQUEST_FAILED:
			c[failedRequests] = 1
		case o.Rejected:
			c[rejectedRequests] = 1
		case o.Refused:
			c[refusedRequests] = 1
		}
	}
	// A tunnel that ends an ejection is reported again when it closes.
	early := o.Verdict == controlplanev1.Outcome_VERDICT_RESTORED && o.Stage == controlplanev1.Outcome_STAGE_PROXY_HANDSHAKE
	if o.NoAttempt || !marked && early {
		return c
	}
	c[attempts] = 1
	switch {
	case o.ErrorClass == controlplanev1.ErrorClass_ERROR_CLASS_CANCELED, o.ErrorClass == controlplanev1.ErrorClass_ERROR_CLASS_POLICY:
	case o.Refused, hasRefusalStatus(o):
		c[refusedAttempts] = 1
	case !o.Success:
		c[failedAttempts] = 1
	}
	if !o.Success {
		return c
	}
	if o.Stage != controlplanev1.Outcome_STAGE_TUNNEL {
		c[latencyMs], c[latencyCount] = uint64(o.LatencyMs), 1
	} else if marked {
		c[latencyMs], c[latencyCount] = uint64(o.ConnectMs), 1
	}
	if !marked {
		c[requests] = 1
	}
	return c
}

// hasRefusalStatus reports a 403 or 429. In a handshake, that status is the proxy's own.
func hasRefusalStatus(o *controlplanev1.Outcome) bool {
	return o.Stage == controlplanev1.Outcome_STAGE_RESPONSE_HEADERS && (o.Status == 403 || o.Status == 429)
}

// addRefusal counts an outcome against its site and proxy, if the site may have caused it.
func (p *period) addRefusal(o *controlplanev1.Outcome, c *counts, site string) {
	failed := c[refusedAttempts] > 0 || c[failedAttempts] > 0 && reachedSite(o)
	if !failed && c[bans] == 0 {
		return
	}
	if o.ProxyId == "" || site == none {
		return
	}
	r := p.refusals.row(rowKey{site, o.ProxyId})
	r.reason = reasonOf(o)
	r.counts[bans] += c[bans]
	if failed {
		r.counts[failedAttempts]++
	}
}

// reachedSite reports whether a failed attempt got past connecting and logging in to the proxy.
func reachedSite(o *controlplanev1.Outcome) bool {
	return o.Stage != controlplanev1.Outcome_STAGE_DIAL &&
		o.ErrorClass != controlplanev1.ErrorClass_ERROR_CLASS_PROXY_AUTH && o.ErrorClass != controlplanev1.ErrorClass_ERROR_CLASS_TLS
}

var classReasons = map[controlplanev1.ErrorClass]string{
	controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT:      "timeout",
	controlplanev1.ErrorClass_ERROR_CLASS_REFUSED:      "connection refused",
	controlplanev1.ErrorClass_ERROR_CLASS_RESET:        "connection closed",
	controlplanev1.ErrorClass_ERROR_CLASS_DNS:          "DNS error",
	controlplanev1.ErrorClass_ERROR_CLASS_TLS:          "TLS error",
	controlplanev1.ErrorClass_ERROR_CLASS_PROXY_AUTH:   "proxy login failed",
	controlplanev1.ErrorClass_ERROR_CLASS_PROXY_STATUS: "error from the proxy",
	controlplanev1.ErrorClass_ERROR_CLASS_PROTOCOL:     "protocol error",
}

func reasonOf(o *controlplanev1.Outcome) string {
	status := "status " + strconv.Itoa(int(o.Status))
	switch {
	case o.ClientBan:
		return "reported by a client"
	case o.Status != 0 && o.Stage == controlplanev1.Outcome_STAGE_PROXY_HANDSHAKE:
		return status + " from the proxy"
	case o.Status != 0:
		return status
	case classReasons[o.ErrorClass] != "":
		return classReasons[o.ErrorClass]
	}
	return "failed"
}

// cleanName returns a name as printable text of at most limit bytes. Only the special rows have
// names that start with a parenthesis.
func cleanName(name string, limit int) string {
	if name == "" {
		return none
	}
	if name[0] == '(' {
		name = `\` + name
	}
	plain := len(name) <= limit
	for i := 0; plain && i < len(name); i++ {
		plain = name[i] >= ' ' && name[i] <= '~'
	}
	if plain {
		return name
	}
	name = strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return unicode.ReplacementChar
	}, name[:min(len(name), limit)])
	return strings.Clone(strings.ToValidUTF8(name[:min(len(name), limit)], ""))
}
