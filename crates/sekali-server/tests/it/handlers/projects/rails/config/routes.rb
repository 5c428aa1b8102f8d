# frozen_string_literal: true

Rails.application.routes.draw do
  mount WebhookHandlers, at: "/sekali"
  get "/checkout", to: "checkouts#show"
end
