# frozen_string_literal: true

# The page after Checkout.
class CheckoutsController < ActionController::Base
  def show
    WebhookHandlers.refresh("stripe", params[:customer], timeout: 2)
    render plain: "refreshed"
  rescue Sekali::RefreshError => e
    render plain: e.message
  end
end
