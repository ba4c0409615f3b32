package systest

// AddHost starts another host with an empty data directory. The operator's link does not
// include it.
func (c *Cluster) AddHost(name, settings string) *Host {
	c.t.Helper()
	return c.startHost(name, settings)
}
