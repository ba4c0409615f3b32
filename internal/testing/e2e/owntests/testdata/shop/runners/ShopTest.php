<?php

final class ShopTest extends PHPUnit\Framework\TestCase
{
    private static function get(string $path): array
    {
        return json_decode(file_get_contents(getenv('SHOP_URL') . $path), true);
    }

    public static function tearDownAfterClass(): void
    {
        if (getenv('CASE') === 'teardown') {
            self::assertSame(42, self::get('/cart')['total']);
        }
    }

    public function testIsUp(): void
    {
        self::assertNotEmpty(self::get('/begin'));
    }

    public function testFailsOnBoth(): void
    {
        self::assertNotSame('controls', getenv('CASE'));
    }

    public function testIsFlaky(): void
    {
        self::assertTrue(getenv('CASE') !== 'controls' || self::get('/flaky')['works']);
    }

    public function testIsSkipped(): void
    {
        self::markTestSkipped('SHOP_API_TOKEN is not set');
    }
}
