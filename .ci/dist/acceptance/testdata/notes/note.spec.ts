import { expect, test } from '@playwright/test';

test('a user saves a note', async ({ page, request }): Promise<void> => {
  const text = `note ${Date.now()}`;
  await expect(await request.get('/')).toBeOK();
  await page.goto('/note');
  await page.getByLabel('password').fill('test');
  await page.getByRole('button').click();
  await page.getByLabel('note').fill(text);
  await page.getByRole('button').click();
  await expect(page.getByRole('status')).toHaveText(text, { timeout: 15_000 });
});
