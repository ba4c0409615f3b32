package testrun

import "testing"

func TestPlaceholders(t *testing.T) {
	got := values{"U", "P", "R"}.expand(`url={url}; t "${url}" '{report}' {run}{run} {port}`)
	if want := `url=U; t "${url}" 'P' RR {port}`; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	for command, isValid := range map[string]bool{"t {url} {report}": true, "": false, "t {url}": false, "t ${url} {report}": false} {
		if err := CheckCommand(command); (err == nil) != isValid {
			t.Errorf("%q: got %v", command, err)
		}
	}
}
