package worker

// Anyone who reaches a gateway's port can send requests without a valid login. Their outcomes
// must not fill the queue, so while it has anonymousBelow or more, they wait outside as a sum.
const anonymousBelow = MaxOutcomes / 8

// anonymousBacklog is outcomes that differ only in their bytes.
type anonymousBacklog struct {
	count int
	sum   Outcome
}

func (o *Outcome) anonymous() bool {
	unnamed := o.Client == "" && o.TargetHost == "" && o.ProxyID == ""
	return o.Rejected && o.NoAttempt && unnamed
}

func (b *anonymousBacklog) add(o *Outcome) {
	up, down := b.sum.BytesUp+o.BytesUp, b.sum.BytesDown+o.BytesDown
	b.sum = *o
	b.sum.BytesUp, b.sum.BytesDown = up, down
	b.count++
}

// take removes one outcome, with all of the bytes so far.
func (b *anonymousBacklog) take() Outcome {
	o := b.sum
	b.sum.BytesUp, b.sum.BytesDown = 0, 0
	b.count--
	return o
}
