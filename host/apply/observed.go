package apply

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
)

// observedKey records that an export's variant was serving by itself, and was not chosen by the
// file's author. It defines an anchor, as every x- key must.
const observedKey = "x-observed"

const observedPrefix = "variant-"

// observedToken is a hash, so that replacing the variant throughout a file leaves it unchanged.
func observedToken(service, variant string) string {
	return fmt.Sprintf("%s%.8x", observedPrefix, sha256.Sum256([]byte(service+"/"+variant)))
}

// observedTokens returns everything in a file that may be an observedToken.
func observedTokens(content string) map[string]bool {
	tokens, length := map[string]bool{}, len(observedToken("", ""))
	for {
		start := strings.Index(content, observedPrefix)
		if start < 0 || start+length > len(content) {
			return tokens
		}
		tokens[content[start:start+length]] = true
		content = content[start+len(observedPrefix):]
	}
}

// markObserved adds observedKey to the export of a service with automatic rollouts.
func markObserved(content string, s *spec) string {
	if !s.rollout.GetAuto() || s.variant == "" {
		return content
	}
	lines := strings.SplitAfterN(content, "\n", 3) // service, variant and the rest
	return fmt.Sprintf("%s%s%s: &observed %s\n%s", lines[0], lines[1], observedKey, observedToken(s.service, s.variant), lines[2])
}

// onlyObserved reports whether the document's variant comes from an unchanged export, and the
// service has released it before.
func (p *plan) onlyObserved() bool {
	return p.doc.observed && p.base.template.GetAuto() && !p.request.Retry && slices.Contains(p.base.traffic.released, p.doc.variant)
}
