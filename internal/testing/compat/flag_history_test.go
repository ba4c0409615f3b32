//go:build compat

package compat

import (
	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// storeFlagHistory changes and deletes a flag. The returned function checks that its history
// is unchanged and can restore the flag.
func (d *deployment) storeFlagHistory() (check func()) {
	d.dona("flag set billing dark --server-only --owner payments --reason launch --match", "country in CH -> v2")
	d.dona("flag set billing dark --match", "country in DE -> v2")
	d.dona("flag delete billing dark --reason cleanup")
	history := func() *donav1.ListFlagChangesReply {
		return query(d, &donav1.ListFlagChangesReply{}, "flag history billing dark")
	}
	before := history()

	return func() {
		if after := history(); len(after.Changes) != 3 || !proto.Equal(after, before) {
			d.t.Fatalf("flag history after the upgrade:\n%v\nbefore:\n%v", after, before)
		}
		d.dona("flag revert billing dark --to 1")
		if got, want := history().Changes[0], before.Changes[2].After; got.Number != 4 || got.After != want {
			d.t.Errorf("the revert is recorded as %v, want change 4 to %q", got, want)
		}
	}
}
