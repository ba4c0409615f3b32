// Package attestindex defines the signed list of a cluster's audit chains, which shows that a set
// of reports is complete. The host encodes it, and dona attest fetches and verifies it. See
// docs/reference/formats.md.
package attestindex

import (
	"encoding/json"
	"fmt"

	"github.com/dodona-project/dodona/internal/protocol/residency"
)

// Schema identifies an index. The same key signs reports, whose schema differs.
const Schema = "dona-attestation-index-v1"

// An Index describes a cluster at one time.
type Index struct {
	Schema      string   `json:"schema"`
	TrustDomain string   `json:"trust_domain"`
	Nonce       string   `json:"nonce"`
	IssuedMS    int64    `json:"issued_ms"` // the heads include everything that hosts received before it
	Asked       Asked    `json:"asked"`
	KeyID       string   `json:"key_id"`
	Regions     []Region `json:"regions"`    // at the head of @host
	Exceptions  []string `json:"exceptions"` // the services that had cross_boundary then
	// TracksCallers is false for a host that lists no open gaps, so that their absence proves nothing.
	TracksCallers bool `json:"tracks_callers,omitempty"`
	// OpenGaps are the gaps that had not ended at IssuedMS, where their spans end. Each is in the log once it has.
	OpenGaps []residency.Gap `json:"open_gaps,omitempty"`
	Chains   []Chain         `json:"chains"` // sorted by name
	// Totals is the chain @totals, if it has entries. It is not among Chains, where earlier
	// verifiers reject its name.
	Totals *Chain `json:"totals,omitempty"`
}

// Asked is the requested period, in Unix seconds. It is inclusive, and 0 is unbounded.
type Asked struct {
	FromUnix int64 `json:"from_unix"`
	ToUnix   int64 `json:"to_unix"`
}

// A Region is as dona region set defined it.
type Region struct {
	Name     string   `json:"name"`
	Boundary string   `json:"boundary,omitempty"`
	Networks []string `json:"networks,omitempty"`
}

// A Chain is an audit chain that has entries, with its head.
type Chain struct {
	Name string `json:"name"`
	Seq  uint64 `json:"seq"`
	Hash string `json:"hash"`
	// BeforeSeq is an entry up to which the chain is known to be older than the period, or 0. It
	// shows whether a report lacks anything if it starts after archived or expired entries.
	BeforeSeq uint64 `json:"before_seq,omitempty"`
	// SummedSeq is the entry up to which the chain @totals, as far as the index lists it, stands for
	// this chain, or 0. A total whose range ends after it was appended concurrently, and does not count.
	SummedSeq uint64 `json:"summed_seq,omitempty"`
	// ExpiredSeq is the last entry that was deleted, or 0.
	ExpiredSeq uint64 `json:"expired_seq,omitempty"`
	// ExpiredMS is the latest time that the chain's deleted entries concern, or 0 if there is none or
	// the time is unknown.
	ExpiredMS int64 `json:"expired_ms,omitempty"`
	Deleted   bool  `json:"deleted,omitempty"` // its service does not exist
}

// Encode returns the bytes that the signature covers.
func (x Index) Encode() ([]byte, error) {
	x.Schema = Schema
	x.Regions = append([]Region{}, x.Regions...)
	x.Exceptions = append([]string{}, x.Exceptions...)
	x.Chains = append([]Chain{}, x.Chains...)
	text, err := json.MarshalIndent(x, "", " ")
	return append(text, '\n'), err
}

// Parse decodes an index, and verifies no signature. It ignores members that later versions add.
func Parse(text []byte) (*Index, error) {
	x := new(Index)
	if err := json.Unmarshal(text, x); err != nil {
		return nil, fmt.Errorf("invalid index: %w", err)
	}
	if x.Schema != Schema {
		return nil, fmt.Errorf("invalid index: the schema is %.64q, expected %s", x.Schema, Schema)
	}
	for i := 1; i < len(x.Chains); i++ {
		if x.Chains[i-1].Name >= x.Chains[i].Name {
			return nil, fmt.Errorf("invalid index: chain %.64q is repeated or out of order", x.Chains[i].Name)
		}
	}
	return x, nil
}
