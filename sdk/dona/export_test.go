package dona

// WithRandom replaces the random numbers of waits, so that tests need not wait.
func WithRandom(f func() float64) Option { return func(o *options) { o.Random = f } }
