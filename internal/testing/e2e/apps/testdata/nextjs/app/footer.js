"use client";
import { useEffect, useState } from "react";

// The footer appears once the page is interactive.
export default function Footer() {
  const [api, setAPI] = useState();
  useEffect(() => setAPI(new URL(process.env.NEXT_PUBLIC_API)), []);
  return api && <footer>{process.env.NEXT_PUBLIC_VERSION} uses {api.host}</footer>;
}
