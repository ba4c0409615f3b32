import { defineConfig } from '@playwright/test';

export default defineConfig({
  timeout: 180_000,
  use: {
    baseURL: 'http://localhost:8000',
    ignoreHTTPSErrors: true, // Chromium does not know the test CA
    launchOptions: { executablePath: '/usr/bin/chromium', args: ['--disable-gpu'] },
  },
});
