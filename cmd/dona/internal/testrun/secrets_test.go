package testrun

import "testing"

func TestMasking(t *testing.T) {
	env := []string{"API_TOKEN=tok_0123456789abcdefghij", "DB_PASSWORD=p@ss word", "SESSION_DRIVER=file", "MAILER=swordfish", "HOME=/home/alice", "COOKIE_SECURE=true"}
	m := newSecrets(env, "newman --env-var password=cmd-secret9 --env-var user=t{run} --token flag-secret9", nil).masker()
	for text, want := range map[string]string{
		"assert 'tok_01234567...abcdefghij' == ''":            "assert '[hidden]...[hidden]' == ''",
		"tok_0123\x1b[7m456789\x1b[0mabcdefghij":              "[API_TOKEN]",
		"/login?p=p%40ss+word swordfish":                      "/login?p=[DB_PASSWORD] [MAILER]",
		"cmd-secret9 flag-secret9":                            "[hidden] [hidden]",
		"{'Authorization': 'Digest abc'}\nset-cookie: a=b":    "{'Authorization': [hidden]\nset-cookie: [hidden]",
		"got eyJhbGciOiJIUzI1.eyJzdWIi.c2ln, Bearer ab12cd34": "got [hidden], Bearer [hidden]",
		"/home/alice/t.py: expected true":                     "/home/alice/t.py: expected true",
	} {
		if got := m.message(text); got != want {
			t.Errorf("the message %q became %q, want %q", text, got, want)
		}
	}
	for text, want := range map[string]string{
		"profile requires basic authentication": "profile requires basic authentication",
		"test[tok_0123456789abcdefghij]":        "test[[API_TOKEN]]",
		"rejects Bearer ab12cd34 today":         "rejects Bearer [hidden] today",
	} {
		if got := m.name(text); got != want {
			t.Errorf("the name %q became %q, want %q", text, got, want)
		}
	}
}
