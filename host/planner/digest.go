package planner

import (
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
)

type digest [sha256.Size]byte

// unknown is the digest of a plugin that is not running.
var unknown digest

// digests identify what a plan was compiled from. Planning.inputs stores both.
type digests struct{ input, plugin digest }

func (d digests) encode() []byte { return slices.Concat(d.input[:], d.plugin[:]) }

// decodeDigests reads Planning.inputs. Another length matches no input, so the plan is compiled again.
func decodeDigests(stored []byte) digests {
	if len(stored) != 2*sha256.Size {
		return digests{}
	}
	return digests{digest(stored), digest(stored[sha256.Size:])}
}

func (p *planner) pluginDigest(strategy string) digest {
	if c, ok := p.Compiler.(Versioned); ok {
		if version := c.Version(strategy); version != "" {
			return sha256.Sum256([]byte(version))
		}
	}
	return unknown
}

// digest covers the strategy and its candidates, except for their load, age and variant.
// A strategy that uses anything else requests a refresh. Hosts of all versions that share
// a store must compute the same digest.
func (in Input) digest() (digest, error) {
	config, err := proto.MarshalOptions{Deterministic: true}.Marshal(in.Config)
	if err != nil {
		return digest{}, err
	}
	h := sha256.New()
	buf := appendStrings(nil, in.Strategy, string(config))
	h.Write(buf)
	for _, c := range in.Candidates {
		buf = appendStrings(buf[:0], c.Id, c.Group, c.Region)
		for _, n := range []uint32{c.Weight, c.Capacity, c.Priority, uint32(len(c.Labels))} {
			buf = binary.BigEndian.AppendUint32(buf, n)
		}
		if len(c.Labels) > 0 {
			for _, key := range slices.Sorted(maps.Keys(c.Labels)) {
				buf = appendStrings(buf, key, c.Labels[key])
			}
		}
		h.Write(buf)
	}
	return digest(h.Sum(nil)), nil
}

func appendStrings(buf []byte, values ...string) []byte {
	for _, s := range values {
		buf = append(binary.AppendUvarint(buf, uint64(len(s))), s...)
	}
	return buf
}
