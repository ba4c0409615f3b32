package decide

// Split returns the fraction of requests that each variant gets, of those that no flag routes and
// that name no region. It assumes that the most preferred last resort responds. The result is empty
// if the snapshot has no weights, or if nothing can serve.
func (p *Program) Split() map[string]float64 {
	v, split := p.base, map[string]float64{}
	add := func(from *pool, fraction float64) {
		if from == nil && len(v.resorts) > 0 {
			from = v.resorts[0].pool
		}
		if from == nil {
			return
		}
		for _, endpoint := range from.members {
			split[p.variants[p.details[endpoint].variant].name] += fraction / float64(len(from.members))
		}
	}
	onlyStandby := len(v.fallbacks) > 0 && len(v.resorts) == 0
	switch {
	case len(p.weights) == 0:
	case v.shareTotal > 0:
		var start uint64
		for _, s := range v.shares {
			add(v.pools[s.variant], float64(s.end-start)/float64(v.shareTotal))
			start = s.end
		}
	case onlyStandby:
		add(v.pools[v.fallbacks[0]], 1)
	default:
		add(nil, 1)
	}
	return split
}
