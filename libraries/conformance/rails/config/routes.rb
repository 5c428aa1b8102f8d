# frozen_string_literal: true

Rails.application.routes.draw do
  post "/sekali", to: "webhooks#create"
end
