package callerledger

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// MaxPodLen is the length of the longest NAMESPACE/NAME in Kubernetes.
	MaxPodLen      = 63 + 1 + 253
	maxListedPods  = 10_000
	maxDeletedPods = 200
)

// ListMissingPods returns the pods of the callers that have lost contact.
func ListMissingPods(tx store.ReadTx) (pods []*donav1.MissingPod, err error) {
	ledger, err := readIndex(tx, absentIndex)
	if err != nil {
		return nil, err
	}
	for _, c := range ledger.callers {
		if c.Pod != "" && ledger.absent(c) {
			pods = append(pods, &donav1.MissingPod{Pod: c.Pod, Address: c.Address, StartedUnixMs: c.StartedMs, SinceUnixMs: c.heardMS()})
		}
	}
	slices.SortFunc(pods, func(a, b *donav1.MissingPod) int { return cmp.Compare(b.SinceUnixMs, a.SinceUnixMs) })
	return pods[:min(len(pods), maxListedPods)], nil
}

// EndPods ends the callers that have lost contact and ran in deleted pods, and returns their number.
func (t *Tracker) EndPods(ctx context.Context, pods []*donav1.DeletedPod) (ended uint32, err error) {
	if err := checkPods(pods); err != nil || len(pods) == 0 {
		return 0, err
	}
	var matching []*caller
	if err := t.store.View(ctx, func(tx store.ReadTx) error {
		ledger, err := readIndex(tx, absentIndex)
		if err == nil {
			matching = slices.DeleteFunc(ledger.callers, func(c *caller) bool { return ledger.deletion(c, pods) == nil })
		}
		return err
	}); err != nil || len(matching) == 0 {
		return 0, err
	}
	for batch := range slices.Chunk(entriesOf(matching), clientsPerTx) {
		var n uint32
		if err := t.updateIn(ctx, t.store, store.Hard, func(w *writer) error {
			n = 0
			return w.each(batch, func(b *Book, c *caller) error {
				pod := b.deletion(c, pods)
				if pod == nil {
					return nil
				}
				n++
				return b.end(c, residency.Disconnected, pod.DeletedUnixMs)
			})
		}); err != nil {
			return 0, err
		}
		ended += n
	}
	t.refreshAlarms(ctx)
	return ended, nil
}

// deletion returns the pod in which a caller ran, or nil. A pod of another cluster can have the same
// name, and a StatefulSet's next pod also the same address.
func (a *assessor) deletion(c *caller, pods []*donav1.DeletedPod) *donav1.DeletedPod {
	for _, pod := range pods {
		isSame := pod.Pod == c.Pod && regions.IP(pod.Address) == regions.IP(c.Address)
		ranBefore := c.StartedMs <= pod.DeletedUnixMs && c.heardMS() <= pod.DeletedUnixMs+clockSlackMS
		if isSame && ranBefore && a.absent(c) {
			return pod
		}
	}
	return nil
}

func checkPods(pods []*donav1.DeletedPod) error {
	if len(pods) > maxDeletedPods {
		return refusal.Field("pods", "has %d entries: the limit is %d", len(pods), maxDeletedPods)
	}
	for i, pod := range pods {
		at := fmt.Sprintf("pods[%d].", i)
		switch {
		case pod.GetPod() == "":
			return refusal.Field(at+"pod", "is required")
		case !regions.IP(pod.Address).IsValid():
			return refusal.Field(at+"address", "must be an IP address")
		case pod.DeletedUnixMs <= 0:
			return refusal.Field(at+"deleted_unix_ms", "is required")
		}
		if err := refusal.Check(at+"pod", limits.Text(pod.Pod, MaxPodLen)); err != nil {
			return err
		}
	}
	return nil
}
