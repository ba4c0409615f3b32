import { appendFile } from "node:fs/promises";

async function send(form) {
  "use server";
  await appendFile(process.env.INBOX ?? "inbox.txt", `${form.get("message")}\n`);
}

export default function Contact() {
  return (
    <main>
      <form action={send}>
        <input name="message" defaultValue="Do you deliver?" />
        <button>Send</button>
      </form>
    </main>
  );
}
