require 'json'
require 'net/http'

def get(path) = JSON.parse(Net::HTTP.get(URI(ENV['SHOP_URL'] + path)))

RSpec.describe 'shop' do
  it('is up') { get('/begin') }

  case ENV['CASE']
  when 'teardown'
    after(:context) { expect(get('/cart')['total']).to eq(42) }
  when 'controls'
    it('fails on both') { expect(1).to eq(2) }
    it('is flaky') { expect(get('/flaky')['works']).to be(true) }
    it('is skipped') { skip 'SHOP_API_TOKEN is not set' }
  end
end
