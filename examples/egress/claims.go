package main

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// claim is a sentence of the summary and whether it is true, with what belongs to it.
type claim struct {
	ok   bool
	text string
	more []string
}

// goesOnIn is how soon after a kill new requests have to be answered. It is far more than
// it takes, for machines that are busy with other things.
const goesOnIn = 5 * time.Second

// claims judges what was observed. Acts that were not reached have no claim; why they
// were not is the error of the play.
func (s *stage) claims() []claim {
	var out []claim
	f := &s.facts
	if f.asked > 0 {
		out = append(out, claim{ok: f.answered == f.asked, text: fmt.Sprintf("%d of %d requests succeeded, covering every gateway and proxy protocol", f.answered, f.asked)})
	}
	if f.back > 0 {
		out = append(out, claim{ok: true, text: fmt.Sprintf("the checker detected the killed proxy after %s, and its recovery %s after the restart", seconds(f.found), seconds(f.back))})
	}
	if !f.gatewayBack.IsZero() {
		out = append(out, s.survivedGateway())
	}
	if f.ownersAfter != nil {
		out = append(out, s.survivedHost())
	}
	if f.extraction != nil {
		out = append(out, f.extraction.claim())
	}
	for _, k := range s.kills {
		took, ok := s.load.goesOn(k)
		out = append(out, claim{ok: ok && took <= goesOnIn, text: fmt.Sprintf("after %s was killed, new requests succeeded on every upstream within %s", k.what, seconds(took))})
	}
	if s.load != nil {
		out = append(out, s.requests()...)
	}
	return append(out, s.secret())
}

// survivedGateway wants the other gateway to have led requests while one was dead, and
// that one to lead requests again.
func (s *stage) survivedGateway() claim {
	f := &s.facts
	during, _ := s.load.between(f.gatewayDead, f.gatewayBack)
	after, _ := s.load.between(f.gatewayBack, f.ended)
	other, again := 0, 0
	for _, r := range during {
		if r.err == nil && r.gateway == 1 {
			other++
		}
	}
	for _, r := range after {
		if r.err == nil && r.gateway == 0 {
			again++
		}
	}
	return claim{ok: other > 0 && again > 0, text: fmt.Sprintf("a gateway was down (kill -9) for %s while the other forwarded %d requests; it has forwarded %d since", seconds(f.gatewayBack.Sub(f.gatewayDead)), other, again)}
}

// survivedHost wants requests to have been answered without a host, and proxies to
// belong to whom they belonged.
func (s *stage) survivedHost() claim {
	f := &s.facts
	alone, failed := s.load.between(f.hostDead, f.hostBack)
	switch {
	case len(alone) == 0 || failed > 0:
		return claim{ok: false, text: fmt.Sprintf("%d of %d requests failed during the host outage", failed, len(alone))}
	case !maps.Equal(f.ownersBefore, f.ownersAfter):
		return claim{ok: false, text: fmt.Sprintf("proxy owners changed across the host restart: %v, then %v", f.ownersBefore, f.ownersAfter)}
	}
	return claim{ok: true, text: fmt.Sprintf("the host was down (kill -9) for %s while %d requests succeeded and none failed; each proxy kept its owner, and both gateways reconnected within %s",
		seconds(f.hostBack.Sub(f.hostDead)), len(alone), seconds(f.connectedAfter))}
}

func (x *extraction) claim() claim {
	text := fmt.Sprintf("a proxy was extracted only when idle: rejected %d times during %s of downloads, granted %s after they finished and %s after its last request; the same key returned the same response, and no other client has used it since",
		x.refused, seconds(x.waited), seconds(x.given.Sub(x.released)), seconds(x.given.Sub(x.lastUse)))
	switch {
	case x.refused == 0:
		return claim{ok: false, text: "no extraction was attempted during the downloads"}
	case x.lastUse.After(x.released):
		return claim{ok: false, text: fmt.Sprintf("the extracted proxy received a request %s after the downloads were released", x.lastUse.Sub(x.released))}
	case !x.replayed:
		return claim{ok: false, text: "the same key returned a different response"}
	case x.direct != x.proxy.target.exit:
		return claim{ok: false, text: fmt.Sprintf("a request through the extracted proxy came from %s, not %s", x.direct, x.proxy.target.exit)}
	case x.later != 0:
		return claim{ok: false, text: fmt.Sprintf("%d requests from other clients used the extracted proxy", x.later)}
	}
	return claim{ok: true, text: text}
}

// requests counts what the clients saw. A request that failed is none of our business
// when it was under way at a kill, or began within a second after.
func (s *stage) requests() []claim {
	all := s.load.all()
	byClient, wrong := map[string]int{}, []string{}
	failed, excused := 0, map[string]int{} // by what is told of them
	for _, r := range all {
		byClient[r.client]++
		switch p := s.byExit(r.exit); {
		case r.err == nil && r.client != "git" && (p == nil || p.upstream != r.upstream):
			wrong = append(wrong, fmt.Sprintf("%s for %s came from %q", r.client, r.upstream, r.exit))
		case r.err == nil && r.client == "git" && r.exit != gitCommit:
			wrong = append(wrong, fmt.Sprintf("git read %q", r.exit))
		case r.err != nil && r.unclear(s.kills):
			wrong = append(wrong, "no status: "+r.String())
		case r.err != nil && r.excused(s.kills):
			failed++
			excused[r.String()]++
		case r.err != nil:
			wrong = append(wrong, r.String())
		}
	}
	var parts []string
	for _, c := range s.clients {
		parts = append(parts, fmt.Sprintf("%s %d", c.name, byClient[c.name]))
	}
	text := fmt.Sprintf("failed requests: %d of %d (%s), all in flight at a kill or started within a second of it", failed, len(all), strings.Join(parts, ", "))
	if failed == 0 {
		text = fmt.Sprintf("failed requests: 0 of %d (%s)", len(all), strings.Join(parts, ", "))
	}
	if len(s.missing) > 0 {
		text += "; not installed: " + strings.Join(s.missing, ", ")
	}
	out := []claim{{ok: len(all) > 0, text: text}}
	for _, why := range slices.Sorted(maps.Keys(excused)) {
		out[0].more = append(out[0].more, fmt.Sprintf("%d x %s", excused[why], why))
	}
	for _, c := range s.clients {
		if byClient[c.name] == 0 {
			wrong = append(wrong, c.name+" sent nothing")
		}
	}
	if len(wrong) > 0 {
		out = append(out, claim{ok: false, text: fmt.Sprintf("%d requests had unexpected results: %s", len(wrong), strings.Join(wrong[:min(len(wrong), 5)], "; "))})
	}
	return out
}

// secret wants the proxies' password in no log.
func (s *stage) secret() claim {
	logs, err := filepath.Glob(filepath.Join(s.dir, "*.log"))
	if err != nil {
		return claim{ok: false, text: err.Error()}
	}
	var where []string
	for _, name := range logs {
		text, err := os.ReadFile(name)
		if err != nil {
			return claim{ok: false, text: err.Error()}
		}
		if bytes.Contains(text, []byte(s.password)) {
			where = append(where, filepath.Base(name))
		}
	}
	if len(where) > 0 {
		return claim{ok: false, text: "the proxy password appears in " + strings.Join(where, ", ")}
	}
	return claim{ok: true, text: fmt.Sprintf("the proxy password appears in none of %d logs", len(logs))}
}
