package servicecmd

import (
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// listSummaries reads all pages of a view. It returns the corrupt services separately, by name.
func listSummaries(c *cliapp.Conn, view donav1.SummaryView) (all []*donav1.ServiceSummary, corrupt []string, err error) {
	request := &donav1.ListServiceSummariesRequest{View: view}
	for {
		page, err := cliapp.Call(c, "services", donav1.NewInsightsClient(c.GRPC).ListServiceSummaries, request)
		if err != nil {
			return nil, nil, err
		}
		for _, summary := range page.Services {
			if summary.Error != "" {
				corrupt = append(corrupt, summary.Service)
			} else {
				all = append(all, summary)
			}
		}
		if page.NextPageToken == "" {
			return all, corrupt, nil
		}
		request.PageToken = page.NextPageToken
	}
}
