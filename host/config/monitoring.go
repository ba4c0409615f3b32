package config

// monitoringSettings configure notifications and per-service metrics.
func monitoringSettings() []Setting {
	return []Setting{
		{Key: "notifications.file", Flag: "notifications-file", Default: "", path: true,
			Help: "YAML file that lists webhook and Slack receivers; read at startup",
			set:  text(func(c *Config) *string { return &c.NotificationsFile })},
		{Key: "metrics.max_services", Flag: "metrics-max-services", Default: "200",
			Help: "maximum services with rollout and variant metrics; none if 0",
			set:  number(func(c *Config) *int { return &c.MetricsMaxServices }, 5000)},
	}
}
