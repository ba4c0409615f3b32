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

func TestEscapedSecretsAreMasked(t *testing.T) {
	env := []string{`A_PASSWORD=FAKE\pa"ss'wörd9`, "B_PASSWORD=<ö &😀>", "C_PASSWORD=пароль", `D_PASSWORD=a\n%41\z`, "E_TOKEN=0123'4567'89ab'cdef'ghij"}
	m := newSecrets(env, "", nil).masker()
	for label, forms := range map[string][]string{
		"[A_PASSWORD]": {
			`FAKE\\pa"ss\'wörd9`, `FAKE\\pa\"ss'w\u00f6rd9`, `FAKE\\pa"ss\'w\xc3\xb6rd9`, `FAKE\\pa"ss\'w\xf6rd9`, `FAKE\\pa\"ss'w\303\266rd9`,
			`FAKE\\\\pa\\\"ss\\'w\\u00F6rd9`, `FAKE\pa&quot;ss&#39;w&ouml;rd9`, `FAKE\pa&amp;#34;ss&amp;apos;w&amp;#xF6;rd9`, `FAKE%255Cpa%2522ss'w%25c3%25b6rd9`,
		},
		"[B_PASSWORD]": {`\u003cö \u0026😀\u003e`, `<\u00f6 &\ud83d\ude00>`, `<\xf6 &\U0001f600>`, `<\u{f6} &\u{1f600}>`, `\u0026lt;ö \u0026amp;😀\u0026gt;`, `%3C%C3%B6%20%26%F0%9F%98%80%3E`},
		"[C_PASSWORD]": {`\u043f\u0430\u0440\u043e\u043b\u044c`},
		"[D_PASSWORD]": {`a\\n%41\\z`, `a%5Cn%2541%5Cz`},
	} {
		for _, form := range forms {
			text, want := `\t&lt; (`+form+`) 5%`, `\t&lt; (`+label+`) 5%`
			if message, name := m.message(text), m.name(text); message != want || name != want {
				t.Errorf("%s became %s and %s", text, message, name)
			}
		}
	}
	if got, want := m.message(`0123\'4567\'89...`), "[hidden]..."; got != want {
		t.Errorf("a shortened secret became %s, want %s", got, want)
	}
}
